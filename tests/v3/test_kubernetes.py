"""Kubernetes' API server on three hosts with mutual TLS, set up by the commands of docs/migrate/compatibility.md."""

import contextlib
import itertools
import json
import re
from http import HTTPStatus
from urllib.request import urlopen

import pytest
import yaml
from fixture.kube_apiserver import KubeApiServer, KubeClient, KubeRefusal, get_version, to_config_map, to_path
from fixture.manual import Failure, guide_block
from fixture.namespaces import NamespaceHost, enter_private_network
from fixture.processes import TIMEOUT, kill_tree, run, wait_for

SERVICE = "set -a; . /etc/default/etcd; exec setpriv --reuid etcd --regid etcd --clear-groups --pdeathsig KILL etcd"
# Lists and watches of the first are served from the API server's cache, those of the second by the members.
CACHED, UNCACHED = RESOURCES = "configmaps", "secrets"
# Valid as text and as base64, so for both resources.
OLD, NEW = "b2xk", "bmV3"


class EtcdHost(NamespaceHost):
    """A member's host, where the test takes the place of systemd."""

    def follow(self, name, replacements=None):
        """Run a block of the guide that ends with `systemctl`."""
        setup = 'systemctl() { echo "$1"; }'
        verb = guide_block(name, replacements).run([*self.enter, "bash"], setup, timeout=TIMEOUT).split()[-1]
        {"start": self.start, "restart": self.start, "stop": self.stop}[verb]()

    def start(self):
        # The long timeout keeps a loaded machine from causing elections.
        self.process = self.processes.start(self.name, *self.enter, "ETCD_ELECTION_TIMEOUT=3000", "sh", "-ec", SERVICE)

    def stop(self):
        self.process.terminate()
        assert self.process.wait(TIMEOUT) == 0


class ControlHost(NamespaceHost):
    """A control-plane host."""

    def follow(self, name, setup="", replacements=None):
        setup = f"{guide_block('compatibility/client').text()}\n{setup}"
        return guide_block(name, replacements).run([*self.enter, "bash"], setup, timeout=TIMEOUT)

    def is_cluster_healthy(self):
        with contextlib.suppress(Failure):
            return self.follow("compatibility/health")
        return False

    def read_statuses(self):
        """Return the status of each member, in the order of their addresses."""
        script = f"{guide_block('compatibility/client').text()}\netcdctl endpoint status --cluster -w json"
        found = json.loads(self.run("bash", "-c", script))
        return [one["Status"] for one in sorted(found, key=lambda one: one["Endpoint"])]

    def read_pod(self, name):
        return yaml.safe_load(self.run("cat", f"/etc/kubernetes/manifests/{name}.yaml"))["spec"]["containers"][0]

    def start_api_server(self, tools, config, port, *options):
        """Start it with the options for etcd that kubeadm makes of this configuration."""
        self.run(tools / "kubeadm", "init", "phase", "control-plane", "apiserver", "--config", config)
        for_etcd = [word for word in self.read_pod("kube-apiserver")["command"] if word.startswith("--etcd-")]
        server = KubeApiServer(self.processes, port, *self.enter, tools / "kube-apiserver", *for_etcd, *options)
        server.start()
        return server


@pytest.fixture(scope="module")
def tools(pytestconfig):
    folder = pytestconfig.getoption("kubernetes")
    assert (folder / "kube-apiserver").exists(), f"install micromamba, or put kube-apiserver and kubeadm in {folder}"
    return folder


@pytest.fixture(scope="module")
def release(tools) -> str:
    """The version of Kubernetes, such as `v1.34.3`. kubeadm refuses a configuration for a much older one."""
    return run(tools / "kubeadm", "version", "--output=short").strip()


@pytest.fixture(scope="module", autouse=True)
def network():
    with enter_private_network("10.0.0.10"):
        yield


@pytest.fixture(scope="module")
def control(shared_processes, programs):
    host = ControlHost(shared_processes, programs, "control")
    host.follow("compatibility/certificates")
    host.run("cp", "-r", "/etc/kubernetes/pki/etcd/.", ".")
    return host


@pytest.fixture(scope="module")
def members(shared_processes, programs, control):
    hosts = [EtcdHost(shared_processes, programs, f"etcd{number}", f"10.0.0.{number}") for number in (1, 2, 3)]
    for number, host in enumerate(hosts, 1):
        host.follow("compatibility/member", {"n=1": f"n={number}"})
    wait_for(control.is_cluster_healthy, "three members are healthy")
    return hosts


@pytest.fixture(scope="module")
def server(tools, release, control, members):
    control.follow("compatibility/kubeadm", replacements={"v1.34.3": release})
    options = f"--watch-cache-sizes={UNCACHED}#0", "--event-ttl=4s", "--etcd-compaction-interval=0"
    return control.start_api_server(tools, "kubeadm.yaml", 6443, *options)


@pytest.fixture
def namespace(server):
    return server.call("POST", "/api/v1/namespaces", {"metadata": {"generateName": "test-"}})["metadata"]["name"]


def find_refusal(server, *request):
    """Return the status of an error response, or None after a success."""
    try:
        server.call(*request)
    except KubeRefusal as refusal:
        return refusal.code
    return None


def create_despite_faults(server, path, name):
    """Repeat the request as a controller does. A conflict means that an earlier attempt was applied."""
    request = "POST", path, to_config_map(name, NEW)
    wait_for(lambda: find_refusal(server, *request) in (None, HTTPStatus.CONFLICT), f"{name} is created")


def list_items(server, path):
    """Return None while the API server cannot list them."""
    with contextlib.suppress(KubeRefusal):
        return server.call("GET", path)["items"]
    return None


def read_counter(server: KubeApiServer, pattern: str) -> int:
    """Return the sum of the API server's metrics whose name and labels match `pattern`."""
    with KubeClient(server) as client:
        metrics = client.send("GET", "/metrics").read().decode()
    return sum(map(int, re.findall(rf"{pattern} (\d+)", metrics)))


def take_events(events, count):
    return [(event["type"], event["object"]["metadata"].get("name")) for event in itertools.islice(events, count)]


def test_an_object_changes_only_from_its_current_version(server, namespace):
    folder, path = to_path(namespace), to_path(namespace, "a")
    created = server.call("POST", folder, to_config_map("a", OLD))
    assert find_refusal(server, "POST", folder, to_config_map("a", NEW)) == HTTPStatus.CONFLICT
    large = {"value": "x" * 1_000_000}
    updated = server.call("PUT", path, {**created, "data": large})
    assert get_version(updated) > get_version(created)
    assert find_refusal(server, "PUT", path, created) == HTTPStatus.CONFLICT
    assert server.call("GET", path)["data"] == large
    server.call("DELETE", path)
    assert find_refusal(server, "GET", path) == HTTPStatus.NOT_FOUND


@pytest.mark.parametrize("resource", RESOURCES)
def test_pages_show_the_objects_as_of_the_first_page(server, namespace, resource):
    path = to_path(namespace, resource=resource)
    versions = [get_version(server.call("POST", path, to_config_map(name, OLD))) for name in "abcde"]
    pages = [server.call("GET", f"{path}?limit=2")]
    server.call("DELETE", f"{path}/c")
    server.call("PUT", f"{path}/d", to_config_map("d", NEW))
    server.call("POST", path, to_config_map("f", NEW))
    while token := pages[-1]["metadata"].get("continue"):
        pages.append(server.call("GET", f"{path}?limit=2&continue={token}"))
    assert [get_version(item) for page in pages for item in page["items"]] == versions
    assert [page["metadata"].get("remainingItemCount") for page in pages] == [3, 1, None]


def test_long_lists_are_streamed(server, namespace, release):
    if int(release.split(".")[1]) < 37:
        pytest.skip("the API server calls RangeStream only since Kubernetes 1.37")

    # Each object needs a chunk of its own.
    path, value = to_path(namespace, resource=UNCACHED), OLD * 10_000
    created = [server.call("POST", path, to_config_map(name, value)) for name in "abcde"]
    streamed = f'storage_list_duration_seconds_count{{.*resource="{UNCACHED}",streamed="true"}}'
    before = read_counter(server, streamed)

    whole, page = server.call("GET", path), server.call("GET", f"{path}?limit=3")
    expected = [(get_version(item), value) for item in created]
    assert [(get_version(item), item["data"]["value"]) for item in whole["items"]] == expected
    assert (page["items"], page["metadata"]["remainingItemCount"]) == (whole["items"][:3], 2)
    assert read_counter(server, streamed) >= before + 2


@pytest.mark.parametrize("resource", RESOURCES)
def test_a_watch_gets_past_and_new_changes_in_order(server, namespace, resource):
    path = to_path(namespace, resource=resource)
    version = get_version(server.call("GET", path))
    server.call("POST", path, to_config_map("a", OLD))
    with KubeClient(server) as client:
        events = client.watch(path, version)
        server.call("PUT", f"{path}/a", to_config_map("a", NEW))
        server.call("DELETE", f"{path}/a")
        seen = [(event["type"], event["object"]["data"]["value"]) for event in itertools.islice(events, 3)]
    assert seen == [("ADDED", OLD), ("MODIFIED", NEW), ("DELETED", NEW)]


def test_the_cache_serves_consistent_lists(server, namespace):
    """That needs a recent version in `Status`, and the progress of a watch: only another resource has changed."""

    def list_and_count():
        other = server.call("POST", to_path(namespace, resource=UNCACHED), {"metadata": {"generateName": "a"}})
        assert get_version(server.call("GET", to_path(namespace))) >= get_version(other)
        return read_counter(server, f'consistent_read_total{{fallback="false",.*resource="{CACHED}",success="true"}}')

    # On a slow machine, a list falls back on the members.
    before = list_and_count()
    wait_for(lambda: list_and_count() > before, "the cache serves a list")


def test_an_event_ends_with_its_lease(server, namespace):
    path = to_path(namespace, resource="events")
    event = server.call("POST", path, {"metadata": {"name": "a"}, "involvedObject": {"namespace": namespace}})
    with KubeClient(server) as client:
        assert take_events(client.watch(path, get_version(event)), 1) == [("DELETED", "a")]


def test_writes_and_watches_go_on_after_a_leader_kill(server, namespace, control, members):
    statuses = zip(members, control.read_statuses(), strict=True)
    (leader,) = (host for host, status in statuses if status["leader"] == status["header"]["member_id"])
    paths = [to_path(namespace, resource=resource) for resource in RESOURCES]
    with contextlib.ExitStack() as stack:
        version = get_version(server.call("GET", paths[0]))
        watches = [stack.enter_context(KubeClient(server)).watch(path, version) for path in paths]
        for names, then in ("abc", lambda: kill_tree(leader.process)), ("def", leader.start):
            for name, path in itertools.product(names, paths):
                create_despite_faults(server, path, name)
            then()
        wait_for(control.is_cluster_healthy, "the killed member is back")
        for path, events in zip(paths, watches, strict=True):
            assert take_events(events, 6) == [("ADDED", name) for name in "abcdef"]
            assert [item["metadata"]["name"] for item in list_items(server, path)] == list("abcdef")


def test_the_etcdctl_of_etcd_saves_a_backup_from_another_host(server, namespace, control, upstream35):
    version = get_version(server.call("POST", to_path(namespace), to_config_map("a", OLD)))
    control.follow("compatibility/backup", f"PATH={upstream35}:$PATH")
    status = json.loads(control.run("etcdutl", "snapshot", "status", "kubernetes.snap", "-w", "json"))
    assert status["revision"] >= version


def test_a_running_api_server_follows_a_restore_on_three_hosts(server, namespace, control, members):
    path = to_path(namespace)
    server.call("POST", path, to_config_map("saved", OLD))
    saved = server.call("GET", path)["items"]
    control.follow("compatibility/backup")
    server.call("DELETE", f"{path}/saved")
    lost = server.call("POST", path, to_config_map("lost", NEW))
    for block, host in itertools.product(["compatibility/stop", "compatibility/restore"], members):
        host.follow(block)
    wait_for(control.is_cluster_healthy, "three members are healthy")
    assert len({status["header"]["cluster_id"] for status in control.read_statuses()}) == 1
    wait_for(lambda: list_items(server, f"{path}?resourceVersion=0") == saved, "the cache has the restored objects")
    create_despite_faults(server, path, "later")
    assert get_version(server.call("GET", f"{path}/later")) > get_version(lost)


@pytest.fixture(scope="module")
def stacked(shared_processes, programs, tools, release):
    """A control-plane host with one member, which has the certificates and the command of kubeadm's static pod."""
    host = ControlHost(shared_processes, programs, "stacked")
    common = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
    (shared_processes.folder / "stacked.yaml").write_text(yaml.safe_dump_all([
        {**common, "kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": "10.0.0.10"}},
        {**common, "kind": "ClusterConfiguration", "kubernetesVersion": release},
    ]))
    host.run("rmdir", "/var/lib/etcd")
    certificates = [("certs", name) for name in ("etcd-ca", "etcd-server", "etcd-peer", "apiserver-etcd-client")]
    for phase in *certificates, ("etcd", "local"):
        host.run(tools / "kubeadm", "init", "phase", *phase, "--config", "stacked.yaml")
    shared_processes.start(host.name, *host.enter, *host.read_pod("etcd")["command"])
    return host


def test_a_member_with_the_options_of_kubeadm_passes_its_probes(stacked):
    pod = stacked.read_pod("etcd")
    assert "--feature-gates=InitialCorruptCheck=true" in pod["command"]
    ports = {port["name"]: port["containerPort"] for port in pod["ports"]}

    def is_passed(probe):
        with contextlib.suppress(OSError), urlopen(f"http://{probe['host']}:{ports[probe['port']]}{probe['path']}"):
            return True
        return False

    probes = [pod[f"{kind}Probe"]["httpGet"] for kind in ("startup", "liveness", "readiness")]
    wait_for(lambda: all(map(is_passed, probes)), "the probes pass")


def test_the_compaction_of_the_api_server_ends_old_pages_and_watches(tools, stacked):
    options = "--watch-cache=false", "--etcd-compaction-interval=1s"
    server, path = stacked.start_api_server(tools, "stacked.yaml", 6444, *options), to_path("compacted")
    version = get_version(server.create_namespace("compacted"))
    for name in "ab":
        server.call("POST", path, to_config_map(name, OLD))
    token = server.call("GET", f"{path}?limit=1")["metadata"]["continue"]
    assert wait_for(lambda: find_refusal(server, "GET", f"{path}?continue={token}"), "the page ends") == HTTPStatus.GONE
    with KubeClient(server) as client:
        event = next(client.watch(path, version))
    assert (event["type"], event["object"]["code"]) == ("ERROR", HTTPStatus.GONE)
    assert [item["data"]["value"] for item in list_items(server, path)] == [OLD, OLD]
