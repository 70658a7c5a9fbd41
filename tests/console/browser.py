"""Chromium without a window, driven by the DevTools protocol over a pipe."""

import base64
import json
import os
import select
import shutil
import subprocess
import tempfile
import time

# How long a condition may take to become true, in seconds. On a busy machine, loading the page alone can take 15.
WAIT = 60

# Keys that are not text, with their virtual key codes.
KEY_CODES = {'Enter': 13, 'Escape': 27, 'Backspace': 8, 'Delete': 46, 'Tab': 9, 'End': 35, 'Home': 36, 'ArrowDown': 40}


class Failed(Exception):
    """The page is not as expected, or the browser refused a command."""


class Browser:
    """One browser with one page."""

    def __init__(self, program, preferences=None, environment=None):
        self.profile = tempfile.mkdtemp(prefix='console-browser-')
        if preferences:
            os.mkdir(f'{self.profile}/Default')
            with open(f'{self.profile}/Default/Preferences', 'w', encoding='utf-8') as file:
                json.dump(preferences, file)
        read_commands, self.commands = os.pipe()
        self.answers, write_answers = os.pipe()
        options = ['--headless=new', '--remote-debugging-pipe', f'--user-data-dir={self.profile}', '--no-sandbox',
                   '--disable-gpu', '--disable-dev-shm-usage', '--no-first-run', '--disable-background-networking',
                   '--disable-component-update', '--disable-extensions', '--hide-scrollbars', 'about:blank']
        # The protocol uses the file descriptors 3 and 4.
        redirect = f'exec "$@" 3<&{read_commands} 4>&{write_answers}'
        self.process = subprocess.Popen(['bash', '-c', redirect, 'bash', program, *options], stderr=subprocess.DEVNULL,
                                        stdout=subprocess.DEVNULL, pass_fds=(read_commands, write_answers),
                                        env=environment)
        os.close(read_commands)
        os.close(write_answers)
        self.buffer = b''
        self.last_id = 0
        self.session = None
        self.messages = []
        # The types of the browser's own dialogs that the page has opened, and the answer to the next one.
        self.questions = []
        self.agrees = True
        targets = self.call('Target.getTargets')['targetInfos']
        target = next(target['targetId'] for target in targets if target['type'] == 'page')
        self.session = self.call('Target.attachToTarget', targetId=target, flatten=True)['sessionId']
        for domain in ('Page', 'Runtime', 'Log', 'Network'):
            self.call(f'{domain}.enable')

    def close(self):
        self.process.terminate()
        self.process.wait()
        shutil.rmtree(self.profile, ignore_errors=True)

    def send(self, method, **parameters):
        """Send one command, and return its id."""
        self.last_id += 1
        command = {'id': self.last_id, 'method': method, 'params': parameters}
        if self.session:
            command['sessionId'] = self.session
        os.write(self.commands, json.dumps(command).encode() + b'\0')
        return self.last_id

    def call(self, method, **parameters):
        """Send one command and return its result; events that arrive before it are kept."""
        sent = self.send(method, **parameters)
        deadline = time.monotonic() + 30
        while True:
            message = self.receive(deadline)
            if message.get('id') != sent:
                self.note(message)
            elif 'error' in message:
                raise Failed(f'{method}: {message["error"]["message"]}')
            else:
                return message['result']

    def receive(self, deadline):
        while b'\0' not in self.buffer:
            if not select.select([self.answers], [], [], max(0, deadline - time.monotonic()))[0]:
                raise Failed('the browser does not answer')
            more = os.read(self.answers, 1 << 20)
            if not more:
                raise Failed('the browser has ended')
            self.buffer += more
        message, self.buffer = self.buffer.split(b'\0', 1)
        return json.loads(message)

    def note(self, message):
        """Keep what the browser's console would show, and answer a dialog, which blocks the page."""
        event = message.get('params', {})
        if message.get('method') == 'Runtime.exceptionThrown':
            details = event['exceptionDetails']
            self.messages.append(('exception', details.get('exception', {}).get('description', details['text'])))
        elif message.get('method') == 'Runtime.consoleAPICalled':
            self.messages.append((event['type'], str([argument.get('value') for argument in event['args']])))
        elif message.get('method') == 'Log.entryAdded':
            entry = event['entry']
            self.messages.append((entry['source'], f'{entry["text"]} {entry.get("url", "")}'))
        elif message.get('method') == 'Page.javascriptDialogOpening':
            self.questions.append(event['type'])
            self.send('Page.handleJavaScriptDialog', accept=self.agrees)

    def problems(self):
        """Messages of the console, except that a request failed: the page handles those, and shows them."""
        self.evaluate('0')
        return [f'{source}: {text}' for source, text in self.messages if source != 'network']

    def open(self, url):
        self.call('Page.navigate', url=url)
        if url == 'about:blank':
            # Wait until the old page is gone, because the next navigation is lost while that page asks about a draft.
            self.wait('location.href === "about:blank"')

    def evaluate(self, expression):
        """The value of an expression in the page; promises are awaited."""
        result = self.call('Runtime.evaluate', expression=expression, returnByValue=True, awaitPromise=True)
        if 'exceptionDetails' in result:
            raise Failed(f'{expression}: {result["exceptionDetails"]["exception"].get("description")}')
        return result['result'].get('value')

    def wait(self, expression, seconds=WAIT):
        """Wait until an expression is true in the page, and return its value."""
        deadline = time.monotonic() + seconds
        while True:
            try:
                value = self.evaluate(expression)
            except Failed:
                value = None
            if value:
                return value
            if time.monotonic() > deadline:
                raise Failed(f'not true after {seconds} s: {expression}')
            time.sleep(0.05)

    def text(self, selector):
        """The visible text of the first element."""
        return self.evaluate(f'document.querySelector({json.dumps(selector)}).innerText')

    def wait_text(self, selector, expected, seconds=WAIT):
        """Wait until the visible text of the first element contains `expected`."""
        found, expected = json.dumps(selector), json.dumps(expected)
        try:
            self.wait(f'document.querySelector({found})?.innerText.includes({expected})', seconds)
        except Failed:
            shown = self.evaluate(f'document.querySelector({found})?.innerText')
            raise Failed(f'{selector} does not show {expected}, but {shown!r}') from None

    def click(self, selector):
        """Click on the middle of the first element, as a pointer does."""
        found = json.dumps(selector)
        self.wait(f'document.querySelector({found})?.getClientRects().length > 0')
        at = self.evaluate(f'''(() => {{
            const element = document.querySelector({found});
            element.scrollIntoView({{ block: 'nearest' }});
            const box = element.getBoundingClientRect();
            return [box.x + box.width / 2, box.y + box.height / 2];
        }})()''')
        for kind in ('mousePressed', 'mouseReleased'):
            self.call('Input.dispatchMouseEvent', type=kind, x=at[0], y=at[1], button='left', clickCount=1)

    def fill(self, selector, text):
        """Replace the text of a field."""
        self.click(selector)
        self.evaluate(f'document.querySelector({json.dumps(selector)}).select()')
        if text:
            self.call('Input.insertText', text=text)
        else:
            self.press('Backspace')

    def press(self, key):
        """Press a key, such as `Enter` or `n`."""
        typed = {'text': '\r'} if key == 'Enter' else {'text': key} if len(key) == 1 else {}
        code = KEY_CODES.get(key, ord(key[0].upper()))
        self.call('Input.dispatchKeyEvent', type='keyDown', key=key, windowsVirtualKeyCode=code, **typed)
        self.call('Input.dispatchKeyEvent', type='keyUp', key=key, windowsVirtualKeyCode=code)

    def resize(self, width, height, dark=False):
        """Set the size of the page; narrow ones are phones."""
        self.call('Emulation.setDeviceMetricsOverride', width=width, height=height, deviceScaleFactor=1,
                  mobile=width < 600)
        scheme = {'name': 'prefers-color-scheme', 'value': 'dark' if dark else 'light'}
        self.call('Emulation.setEmulatedMedia', features=[scheme])

    def screenshot(self, file):
        """Save the visible part of the page as PNG."""
        # Two frames, so that what was changed is drawn.
        self.evaluate('new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))')
        with open(file, 'wb') as image:
            image.write(base64.b64decode(self.call('Page.captureScreenshot', format='png')['data']))
