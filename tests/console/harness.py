"""Starts members and a browser, and runs the tests of one file in them."""

import contextlib
import os
import shutil
import sys
import tempfile
import time
import traceback

from browser import Browser, Failed

from cluster import Cluster

ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
PAGE = '/mod/dashboard/'
HOSTILE = '<img src=x onerror="window.hacked=1"><script>window.hacked=1</script>'
TESTS = []


def test(function):
    """A test; they run in this order, in one page."""
    TESTS.append(function)
    return function


def expect(condition, message):
    if not condition:
        raise Failed(message)


def log_in(page, user):
    page.fill('#login-user', user)
    page.fill('#login-password', 'secret')
    page.click('#login-dialog [type=submit]')
    # A poll may show the user while the dialog still takes all clicks.
    page.wait('!document.getElementById("login-dialog").open')
    page.wait_text('#mode', user)


def take_picture(page, name):
    """Save the page in the folder PICTURES, if that is set."""
    if folder := os.environ.get('PICTURES'):
        page.screenshot(f'{folder}/{name}.png')


def find_program():
    program = os.path.abspath(os.path.join(os.environ.get('PROGRAMS', f'{ROOT}/target/release'), 'etcd'))
    if not os.access(program, os.X_OK):
        print(f'console: {program} is missing (cargo build --release)', file=sys.stderr)
        sys.exit(2)
    return program


def find_chromium():
    if path := shutil.which('chromium'):
        return path
    print('console: chromium is missing (Debian: apt-get install chromium)', file=sys.stderr)
    sys.exit(2)


def run_tests(subject, page):
    """Run all tests, and exit. `subject` is their cluster, or the program for tests that start their own."""
    failed = 0
    page.resize(1280, 800)
    for function in TESTS:
        started = time.monotonic()
        result = 'ok'
        try:
            function(subject, page)
        except Exception as error:  # noqa: BLE001 (the other tests still run)
            failed += 1
            frames = traceback.extract_tb(error.__traceback__)
            lines = [frame.lineno for frame in frames if frame.filename == function.__code__.co_filename]
            result = f'FAILED at line {lines[-1]}: {error}'
        print(f'{function.__name__.replace("_", " ")}: {result} ({time.monotonic() - started:.1f} s)', flush=True)
    print(f'{len(TESTS) - failed} passed, {failed} failed')
    sys.exit(1 if failed else 0)


@contextlib.contextmanager
def start_page():
    """Start the cluster and the browser."""
    program, chromium = find_program(), find_chromium()
    with tempfile.TemporaryDirectory(prefix='console-') as directory:
        cluster = Cluster(program, directory)
        page = Browser(chromium)
        try:
            yield cluster, page
        finally:
            page.close()
            cluster.stop()
