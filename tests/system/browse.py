"""browse.py FILES URL SELECTOR TEXT...: wait until Chromium shows these texts at a URL of the console.

FILES is a folder of `etcdctl host add --browser`.
"""

import contextlib
import sys
import tempfile
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.insert(0, str(Path(__file__).parent.parent))

from console.certificate import start_browser
from fixture.processes import TIMEOUT


def main(files, url, selector, *texts):
    with tempfile.TemporaryDirectory() as home, contextlib.closing(start_browser(Path(files), Path(home), url)) as page:
        page.open(url)
        try:
            for text in texts:
                page.wait_text(selector, text, TIMEOUT)
        finally:
            assert not page.problems(), page.problems()


if __name__ == "__main__":
    main(*sys.argv[1:])
