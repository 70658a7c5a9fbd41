"""The options and fixtures of the suites that tests/v3/run starts."""

import contextlib
import os
import random
import shutil
import tempfile
from pathlib import Path

import pytest
from fixture.members import Cluster, UpstreamCluster
from fixture.processes import Processes
from fixture.switch import SwitchingCluster


def pytest_addoption(parser):
    parser.addoption("--programs", type=Path, help="folder with etcd and etcdctl of oxetcd")
    parser.addoption("--upstream33", type=Path, help="folder with etcd and etcdctl of etcd 3.3")
    parser.addoption("--upstream", type=Path, help="folder with etcd and etcdctl of etcd 3.4")
    parser.addoption("--upstream35", type=Path, help="folder with etcd and etcdctl of etcd 3.5")
    parser.addoption("--kubernetes", type=Path, help="folder with kube-apiserver and kubeadm of Kubernetes 1.34")
    parser.addoption("--upstream37", type=Path, help="folder with the programs of etcd 3.7, which no registry has")
    parser.addoption("--against-upstream", action="store_true", help="use etcd 3 as every server, to try a new test")
    parser.addoption("--seed", type=int, default=random.randrange(1 << 31), help="repeats choices, though not timing")


def pytest_configure():
    for name in list(os.environ):
        if name.startswith(("PATRONI", "PG")) or name.lower().endswith("_proxy"):
            del os.environ[name]
    os.environ["ETCDCTL_CONFIG"] = os.devnull


def pytest_collection_modifyitems(config, items):
    """Move the slow files to the front, and keep the order of the tests in each file."""
    lines = (config.rootpath / "slow-files.txt").read_text().splitlines()
    ranks = {config.rootpath / line: rank for rank, line in enumerate(lines) if not line.startswith("#")}
    items.sort(key=lambda item: ranks.get(item.path, len(lines)))


def pytest_unconfigure(config):
    """Print the line that .ci/run counts."""
    if hasattr(config, "workerinput"):
        return
    stats = config.pluginmanager.get_plugin("terminalreporter").stats
    passed, failed, errors, skipped = (len(stats.get(name, ())) for name in ("passed", "failed", "error", "skipped"))
    print(f"{passed} passed, {failed + errors} failed, {skipped} skipped")


@pytest.fixture(scope="session")
def programs(pytestconfig):
    return pytestconfig.getoption("programs")


@pytest.fixture(scope="session")
def upstream33(pytestconfig):
    return pytestconfig.getoption("upstream33")


@pytest.fixture(scope="session")
def upstream(pytestconfig):
    return pytestconfig.getoption("upstream")


@pytest.fixture(scope="session")
def upstream35(pytestconfig):
    return pytestconfig.getoption("upstream35")


@pytest.fixture(scope="session")
def upstream37(pytestconfig):
    return pytestconfig.getoption("upstream37") or pytest.skip("needs --upstream37 FOLDER")


@contextlib.contextmanager
def make_folder(session):
    """Make a temporary folder. If a test fails meanwhile it is kept, and the ends of its logs are shown."""
    path, failed = Path(tempfile.mkdtemp(prefix="oxetcd-v3-")), session.testsfailed
    yield path
    if session.testsfailed == failed:
        shutil.rmtree(path)
        return
    print(f"files: {path}")
    for log in sorted(path.rglob("*.log")):
        print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-15:], sep="\n")


@pytest.fixture
def folder(request):
    with make_folder(request.session) as path:
        yield path


@pytest.fixture
def processes(folder):
    with Processes(folder) as started:
        yield started


@pytest.fixture(scope="module")
def shared_processes(request):
    """The processes of a fixture that the tests of a file share. Each such test must also pass alone."""
    with make_folder(request.session) as path, Processes(path) as started:
        yield started


@pytest.fixture
def start_cluster(pytestconfig, programs, upstream, processes):
    """A function that starts a cluster, with the options of `fixture.members.Cluster`."""
    yield from provide_clusters(pytestconfig, programs, upstream, processes)


@pytest.fixture(scope="module")
def start_shared_cluster(pytestconfig, programs, upstream, shared_processes):
    """The same for a cluster that the tests of a file share."""
    yield from provide_clusters(pytestconfig, programs, upstream, shared_processes)


def provide_clusters(pytestconfig, programs, upstream, processes):
    with contextlib.ExitStack() as stack:

        def start(is_upstream=False, **options):
            if is_upstream or pytestconfig.getoption("against_upstream"):
                return stack.enter_context(UpstreamCluster(upstream / "etcd", processes, **options))
            return stack.enter_context(Cluster(programs / "etcd", processes, **options))

        yield start


@pytest.fixture
def version():
    """The version of etcd that `start_etcd` starts, unless a test has this parameter."""
    return "3.5"


@pytest.fixture
def theirs(version, upstream, upstream35):
    return upstream if version == "3.4" else upstream35


@pytest.fixture
def start_etcd(theirs, programs, processes):
    with contextlib.ExitStack() as stack:
        yield lambda **options: stack.enter_context(
            SwitchingCluster(theirs / "etcd", programs / "etcd", processes, **options)
        )


@pytest.fixture
def choices(pytestconfig):
    print("seed", pytestconfig.getoption("seed"))
    return random.Random(pytestconfig.getoption("seed"))
