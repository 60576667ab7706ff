"""A Kubernetes cluster of one machine: the control plane, a kubelet, kube-proxy and CoreDNS.

The caller must be the first process of new network, mount and process namespaces. Nothing can then
reach the cluster from outside, and all its processes end with the caller.
"""

import json
import os
import secrets
import subprocess
import time
from pathlib import Path

NODE = "node"
NODE_ADDRESS = "10.244.0.1"
PAUSE_IMAGE = "docker.io/library/sluicemq-test-pause:latest"
VOLUMES = 8
TIMEOUT_S = 240

# The kubelet sets these for the whole machine unless they have its values. It gets private copies.
KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1_000_000,
    "kernel/keys/root_maxbytes": 25_000_000,
}


def run(*command, text=None, check=True):
    ran = subprocess.run(list(map(str, command)), input=text, capture_output=True, text=True)
    assert ran.returncode == 0 or not check, f"{command}: {ran.stdout}{ran.stderr}"
    return ran


def until(what, condition):
    deadline = time.monotonic() + TIMEOUT_S
    while not (found := condition()):
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.5)
    return found


def kubectl(*words, text=None):
    return run("kubectl", *words, text=text).stdout


def get(*words):
    return json.loads(kubectl("get", "--output=json", *words))


def succeeds(*command):
    return run(*command, check=False).returncode == 0


class SingleNode:
    def __init__(self, directory):
        self.directory = directory
        self.kubeconfig = directory / "kubeconfig"
        self.socket = directory / "containerd.sock"
        self.processes = {}

    def start(self, images):
        """Starts everything. `images` is an archive of PAUSE_IMAGE and those of the pods."""
        self.isolate()
        self.start_control_plane()
        self.start_runtime(images)
        self.start_node()
        self.add_volumes()

    def stop(self):
        """Removes the containers, whose control groups would outlive the namespaces."""
        for name, process in self.processes.items():
            if name != "containerd":
                process.kill()
        ctr = ["ctr", "--address", self.socket, "--namespace=k8s.io", "tasks"]
        for task in run(*ctr, "list", "--quiet", check=False).stdout.split():
            run(*ctr, "delete", "--force", task, check=False)

    def report(self):
        """Returns the end of each program's log."""
        logs = {name: (self.directory / f"{name}.log").read_text() for name in self.processes}
        return "\n".join(f"--- {name}\n{text[-1500:]}" for name, text in logs.items())

    def spawn(self, *command):
        with open(self.directory / f"{command[0]}.log", "w") as log:
            process = subprocess.Popen(list(map(str, command)), stdout=log, stderr=log)
        self.processes[command[0]] = process

    def write(self, name, content):
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    def isolate(self):
        assert os.getpid() == 1, "the cluster needs namespaces of its own"
        # The programs have fixed paths below these.
        for path in ["/run", "/var/lib", "/var/log", "/opt"]:
            run("mount", "-t", "tmpfs", "tmpfs", path)
        for name, value in KERNEL_SETTINGS.items():
            run("mount", "--bind", self.write(Path(name).name, f"{value}\n"), f"/proc/sys/{name}")
        run("mount", "--make-rshared", "/")
        for words in [
            "link set lo up",
            "link add cni0 address 02:00:00:00:00:01 type bridge",
            f"address add {NODE_ADDRESS}/24 dev cni0",
            "link set cni0 up",
            "route add default dev cni0",
        ]:
            run("ip", *words.split())

    def start_control_plane(self):
        self.spawn("etcd", "--data-dir=/run/etcd")
        token = secrets.token_hex(16)
        tokens = self.write("tokens.csv", f"{token},admin,1,system:masters\n")
        key = self.write("accounts.key", run("openssl", "genrsa", "2048").stdout)
        self.spawn(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={NODE_ADDRESS}",
            f"--cert-dir={self.directory}",
            f"--token-auth-file={tokens}",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=10.96.0.0/24",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--kubelet-preferred-address-types=InternalIP",
        )
        server = {
            "server": f"https://{NODE_ADDRESS}:6443",
            "certificate-authority": str(self.directory / "apiserver.crt"),
        }
        configuration = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        self.write("kubeconfig", configuration).chmod(0o600)
        os.environ.update(KUBECONFIG=str(self.kubeconfig), HOME=str(self.directory))
        until("the API server is ready", lambda: succeeds("kubectl", "get", "--raw=/readyz"))
        common = [f"--kubeconfig={self.kubeconfig}", "--leader-elect=false"]
        authority = f"--root-ca-file={server['certificate-authority']}"
        self.spawn("kube-controller-manager", *common, authority)
        self.spawn("kube-scheduler", *common)

    def start_runtime(self, images):
        addresses = {"type": "host-local", "subnet": "10.244.0.0/24"}
        bridge = {"type": "bridge", "bridge": "cni0", "isDefaultGateway": True, "ipam": addresses}
        plugins = [{**bridge, "hairpinMode": True}]
        self.write("cni/pods.conflist", {"cniVersion": "0.4.0", "name": "pods", "plugins": plugins})
        configuration = f"""
            version = 2
            root = "{self.directory}/containerd"
            [grpc]
            address = "{self.socket}"
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "{PAUSE_IMAGE}"
            disable_apparmor = true
            # No pod is protected from the OOM killer at the expense of the machine's processes.
            restrict_oom_score_adj = true
            cni = {{bin_dir = "/usr/lib/cni", conf_dir = "{self.directory}/cni"}}
        """
        self.spawn("containerd", "--config", self.write("containerd.toml", configuration))
        ctr = ["ctr", "--address", self.socket, "--namespace=k8s.io"]
        until("containerd answers", lambda: succeeds(*ctr, "version"))
        run(*ctr, "images", "import", images)

    def start_node(self):
        configuration = {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "containerRuntimeEndpoint": f"unix://{self.socket}",
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}},
            "authorization": {"mode": "AlwaysAllow"},
            "clusterDNS": [NODE_ADDRESS],
            "clusterDomain": "cluster.local",
            "resolvConf": "",
            "cgroupsPerQOS": False,
            "enforceNodeAllocatable": [],
            "failCgroupV1": False,
            "failSwapOn": False,
            "oomScoreAdj": 0,
            "evictionHard": {"memory.available": "100Mi"},
            "imageGCHighThresholdPercent": 100,
            "syncFrequency": "10s",
        }
        common = [f"--kubeconfig={self.kubeconfig}", f"--hostname-override={NODE}"]
        path = self.write("kubelet.json", configuration)
        self.spawn("kubelet", *common, f"--config={path}", f"--node-ip={NODE_ADDRESS}")
        self.spawn("kube-proxy", *common, "--conntrack-max-per-core=0", "--oom-score-adj=0")
        # The times are kubeadm's, so a pod's old address stays in the cache as it does for users.
        zones = f""".:53 {{
            kubernetes cluster.local {{
                kubeconfig {self.kubeconfig} test
                ttl 30
            }}
            cache 30
        }}"""
        self.spawn("coredns", "-conf", self.write("Corefile", zones))
        wait = ["kubectl", "wait", "--for=condition=Ready", f"node/{NODE}", "--timeout=5s"]
        until("the node is ready", lambda: succeeds(*wait))
        until("pods can be created", lambda: succeeds("kubectl", "get", "serviceaccount/default"))

    def add_volumes(self):
        default = {"storageclass.kubernetes.io/is-default-class": "true"}
        items = [
            {
                "apiVersion": "storage.k8s.io/v1",
                "kind": "StorageClass",
                "metadata": {"name": "local", "annotations": default},
                "provisioner": "kubernetes.io/no-provisioner",
                "volumeBindingMode": "WaitForFirstConsumer",
            }
        ]
        here = {"key": "kubernetes.io/hostname", "operator": "In", "values": [NODE]}
        for number in range(VOLUMES):
            path = self.directory / f"volume-{number}"
            path.mkdir()
            spec = {
                "capacity": {"storage": "8Gi"},
                "accessModes": ["ReadWriteOnce"],
                "storageClassName": "local",
                "local": {"path": str(path)},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}},
            }
            volume = {"apiVersion": "v1", "kind": "PersistentVolume", "spec": spec}
            items.append({**volume, "metadata": {"name": path.name}})
        objects = {"apiVersion": "v1", "kind": "List", "items": items}
        kubectl("create", "--filename=-", text=json.dumps(objects))
