"""The comparison of the manual's transcripts ignores what varies between runs, and nothing else."""
import pytest
from fixture.manual import blocks
from fixture.transcripts import matches

FAILURE = """\
h2: rolled back (verify: exit 22)
h1, h3: not changed
Change 14 failed and was undone. /port is 8080 again on all 3 hosts.
"""
HISTORY = """\
ID  TIME                 KEYS  MESSAGE     OUTCOME
15  2026-03-02 09:15:04  7     undo of 14  succeeded
14  2026-03-02 09:14:31  7                 failed, undone by 15
"""


def test_another_host_may_fail_under_another_number():
    printed = """\
/port (hook web): [0/3] h3: changing
waiting for the hosts, 25 s
h3: web: health, 25 s
h3: web: health took 30.1 s
change 10: 1 changed (undo of 9)
/port (hook web): [1/3] h3: applied (no file changed)
h3: rolled back (verify: exit 22)
h1, h2: not changed
Change 9 failed and was undone. /port is 8080 again on all 3 hosts.
"""
    assert matches(FAILURE, printed)


@pytest.mark.parametrize(("old", "new"), [
    ("exit 22", "exit 7"), ("8080", "8081"), ("all 3", "all 2"), ("rolled back", "failed"), ("not changed", "applied"),
    ("h1, h3", "h1, h2"), ("h1, h3", "h1"), ("h1, h3: not changed\n", ""), ("Change", "etcdctl: warning: late\nChange"),
])
def test_statuses_values_counts_and_words_must_be_exact(old, new):
    assert not matches(FAILURE, FAILURE.replace(old, new))


def test_a_table_may_have_other_numbers_and_times_but_keeps_its_references():
    later = HISTORY.replace("2026-03-02 09:15:04", "2027-11-30 23:59:59").replace("15", "115").replace("14  ", "98  ")
    assert matches(HISTORY, later)
    assert not matches(HISTORY, later.replace("undo of 98", "undo of 97"))
    assert not matches(HISTORY, later.replace("  7  ", "  8  "))


@pytest.mark.parametrize(("shown", "printed"), [("h2", "h3"), ("30s", "2.5ms"), ("12:00:00", "13:00:00"), ("index 4", "index 5")])
def test_what_the_reader_has_written_must_be_exact(shown, printed, tmp_path):
    page = tmp_path / "page.md"
    page.write_text(f"```sh\n$ date\n```\n```sh\n$ etcdctl set /a '{shown}'\n```\n```sh\n$ etcdctl get /a\n```\n")
    before, write, after = blocks(page)

    assert before.is_shown(shown, printed)
    assert not write.is_shown(shown, printed)
    assert not after.is_shown(shown, printed)
    assert after.is_shown(shown, shown)


def test_dots_stand_for_any_text_or_lines():
    assert matches("a ... d\n...\nz", "a b c d\nx\ny\nz\n")
    assert not matches("a ... d", "a b\nc d\n")


def test_progress_is_compared_only_if_it_is_shown():
    assert matches("h1: exit 0", "waiting for the command on h1, h2\nh1: exit 0\n")
    assert matches("[1/3] h1: applied", "[1/3] h1: applied\n")
    assert not matches("[1/3] h1: applied", "[2/3] h1: applied\n")
