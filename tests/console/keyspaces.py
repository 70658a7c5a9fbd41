"""Writes keys in either keyspace, and opens them in the console."""

import base64
import json

from harness import PAGE

# Each keyspace with the start of its elements' ids, and the start of the URL of a key.
KEYSPACES = [('v2', '#', ''), ('v3', '#v3-', 'v3/keys?key=')]


def visit(cluster, page, place, member='n1'):
    page.open('about:blank')
    page.open(f'{cluster.client[member]}{PAGE}#{place}')
    page.wait_text('#connection', 'Live')


def put(cluster, api, key, value):
    if api == 'v2':
        cluster.put(key, value)
    else:
        cluster.request('n2', 'POST', '/v3/kv/put', json.dumps({'key': encode(key), 'value': encode(value)}))


def get(cluster, api, key):
    if api == 'v2':
        return cluster.get(key)
    [found] = json.loads(cluster.request('n2', 'POST', '/v3/kv/range', json.dumps({'key': encode(key)})))['kvs']
    return base64.b64decode(found['value']).decode()


def encode(text):
    return base64.b64encode(text.encode()).decode()


def read_node(cluster, key):
    return json.loads(cluster.request('n1', 'GET', f'/v2/keys{key}?quorum=true'))['node']


def mark_secret(cluster, api, key):
    cluster.request('n1', 'POST', '/v2/history/secret', json.dumps({'api': api, 'key': key}))


def read_screen(page):
    """Return all text that an onlooker can see, including that of the fields that do not draw it as dots."""
    is_legible = 'field.checkVisibility() && getComputedStyle(field).webkitTextSecurity === "none"'
    fields = f'[...document.querySelectorAll("textarea, input")].filter((field) => {is_legible})'
    return page.text('body') + page.evaluate(f'{fields}.map((field) => field.value).join()')


def open_form(cluster, page, keyspace, key, value):
    """Write a key, and open its form."""
    api, part, place = keyspace
    put(cluster, api, key, value)
    visit(cluster, page, place + key)
    page.click(f'{part}key-edit')
