"""Checks of the console's pages, for each way of reaching it. PICTURES names a folder for screenshots."""

import json
import os

# The part of the URL that names each page, and the element that is filled once the page has been read.
PAGES = {
    'services': '#hosts-table', 'changes': '#hosts-table', 'hosts': '#hosts-table', 'announcers': '#hosts-table',
    'locks': '#hosts-table', 'rollouts': '#hosts-table', '/': '#rows', 'v3/keys': '#v3-count',
}

# The width of a laptop, and that of a phone.
WIDTHS = [1280, 390]

LIST_SHOWN = '[...document.querySelectorAll({})].filter((found) => found.checkVisibility()).map((found) => found.innerText)'

# The mark of a service only repeats that of its worst finding.
FAULTS = LIST_SHOWN.format('":is([data-level=problem], [data-level=warning]):not([data-service] th *)"')


def list_shown(page, selector):
    """Return the texts of the visible elements."""
    return [text for text in page.evaluate(LIST_SHOWN.format(json.dumps(selector))) if text]


def go(page, place):
    """Follow a link within the console, which keeps the login."""
    page.evaluate(f'''new Promise((done) => {{
        const hash = {json.dumps(f"#{place}")};
        if (location.hash === hash) done();
        addEventListener('hashchange', () => done(), {{ once: true }});
        location.hash = hash;
    }})''')


def open_change(page, number):
    go(page, f'changes?id={number}')
    page.wait_text('.change h1', f'Change {number}')


def wait_progress(page, outcome, applied, total, **hosts):
    """Wait until the open change has this outcome, this bar, and these texts in the rows of its hosts."""
    page.wait_text('.change .outcome', outcome)
    page.wait_text('.change .progress', f'applied on {applied} of {total} hosts')
    for host, text in hosts.items():
        page.wait_text(f'.change [data-host={host}]', text)

    bar, filled = page.evaluate('["svg", "[data-stage=applied]"].map((part) => document.querySelector(`.change .progress ${part}`).getBoundingClientRect().width)')
    assert bar > 200 and abs(filled - bar * applied / total) < 1, f'{filled} of {bar} pixels are filled'


def check_diff(page, key, before, after):
    assert list_shown(page, '.change [data-part=diff] :is(.code, .removed, .added)') == [key, f'− {before}\n', f'+ {after}\n'], page.text('.change')


def check_page(page, name):
    """Check that the open page has no error of the console itself, and fits both windows."""
    for width in reversed(WIDTHS):
        page.resize(width, 800)
        if folder := os.environ.get('PICTURES'):
            page.screenshot(f'{folder}/{name}-{width}.png')

        errors = list_shown(page, '[role=alert], .error, dialog')
        assert not errors, f'{name} shows {errors}'
        too_wide = '[document.documentElement, ...document.querySelectorAll(".table, .key")].some((box) => box.scrollWidth > box.clientWidth)'
        assert not page.evaluate(too_wide), f'{name} does not fit {width} pixels'
    assert not page.evaluate('window.hacked || document.querySelector("body img, body script")'), 'a text became markup'


def check_all_pages(page, name, is_healthy=False):
    """Check each page. In a healthy cluster, only a past change may have the mark of a fault."""
    for place, content in PAGES.items():
        go(page, place)
        page.wait(f'document.querySelector("{content}").innerText')
        if is_healthy and place != 'changes':
            # Wait, because the report of a host can be a moment behind the end of its rollout.
            page.wait(f'{FAULTS}.every((text) => /change \\d+.* was undone after it failed/.test(text))')
        check_page(page, f'{name}-{place.replace("/", "") or "keys"}')
