"""Pictures of the console with an example tree, for docs/ and for people who change its style."""

import json
import random
import threading
import time

# Keys of an example, with their time to live.
SETTINGS = {
    '/config/app/database': 'postgres://db.example:5432/shop?sslmode=verify-full',
    '/config/app/log-level': 'info',
    '/config/app/maintenance': 'off',
    '/config/app/owner': 'team-shop@example.com',
    '/config/app/regions/north': '10.1.0.0/16',
    '/config/app/release': '2014.12.0',
    '/config/app/session': '{"cookie":"shop","minutes":30}',
    '/config/app/workers': '16',
    '/config/proxy/maxconn': '4096',
}
FEATURES = {'search': True, 'beta': False, 'limits': {'requests': 250, 'burst': 40}, 'regions': ['north', 'west']}
CHANGES = {
    'First settings': {},
    'Open the beta': {'beta': True},
    'Raise the limit for the sale': {'limits': {'requests': 500, 'burst': 40}},
}

# Name, width, height, dark, and what the URL names.
PICTURES = [
    ('console', 1280, 800, False, '#/config/app/features'),
    ('console-dark', 1280, 800, True, '#/config/app/features'),
    ('console-phone', 390, 800, False, '#/config/app/'),
    ('console-phone-dark', 390, 800, True, '#/config/app/features'),
]


def take(cluster, page, url, directory):
    """Save each picture while other clients change the tree."""
    for message, change in CHANGES.items():
        FEATURES.update(change)
        keys = {**SETTINGS, '/config/app/features': json.dumps(FEATURES, separators=(',', ':'))}
        wanted = {'api': 'v2', 'prefixes': ['/config'], 'keys': list(keys.items()), 'file': 'site.yaml'}
        state = json.loads(cluster.request('n1', 'POST', '/v2/history/diff', json.dumps(wanted)))['state']
        request = json.dumps({'wanted': wanted, 'expect': state, 'message': message})
        cluster.request('n1', 'POST', '/v2/history/apply', request, {'X-Oxetcd-Claim': 'alice'})
    cluster.put('/config/app/deploy-lock', 'n2', ttl=600)
    stop = threading.Event()
    traffic = threading.Thread(target=change_services, args=(cluster, stop))
    traffic.start()
    try:
        for name, width, height, dark, place in PICTURES:
            page.resize(width, height, dark)
            page.open('about:blank')
            page.open(url + place)
            page.wait('document.querySelectorAll(".row").length > 0', 60)
            # Long enough for plots.
            time.sleep(40 if name == 'console' else 5)
            page.screenshot(f'{directory}/{name}.png')
    finally:
        stop.set()
        traffic.join()


def change_services(cluster, stop):
    chosen = random.Random(4)
    while not stop.wait(chosen.random() * chosen.choice([0.2, 0.5, 1])):
        service = chosen.choice(['web/1', 'web/2', 'web/3', 'api/1', 'api/2', 'mail/1'])
        value = json.dumps({'host': f'10.0.0.{chosen.randint(1, 9)}', 'port': 8080})
        cluster.put(f'/services/{service}', value, ttl=60)
        for _ in range(chosen.randint(0, 6)):
            cluster.get(f'/services/{service}', member='n1')
