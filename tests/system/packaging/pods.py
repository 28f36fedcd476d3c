"""Builds the image, and runs the StatefulSet's pods with runc in place of a kubelet. A hosts file stands in for DNS."""

import contextlib
import json
import os
import shutil
import subprocess

import yaml
from lab import CACHE, PACKAGING, ROOT, SUITE, curl, namespace, run

PASSWORD = "from-the-secret"
NAMESPACE = "test"
MANIFESTS = yaml.safe_load_all((PACKAGING / "kubernetes/sunstar.yaml").read_text())
SET = next(manifest for manifest in MANIFESTS if manifest["kind"] == "StatefulSet")
POD = SET["spec"]["template"]["spec"]
CONTAINER = POD["containers"][0]


def build_image(server, folder):
    """Runs the Dockerfile without a registry: `server` replaces the build stage, and a bootstrapped Debian the base
    image. Returns the image's root directory and configuration."""
    base = CACHE / "base.tar"
    if not base.exists():
        run("mmdebstrap", "--variant=essential", "--include=passwd", SUITE, folder / base.name)
        (folder / base.name).rename(base)
    stage, certificates = folder / "build", "/etc/ssl/certs/ca-certificates.crt"
    run("install", "-D", server, stage / "source/target/release/sunstar")
    run("install", "-D", certificates, f"{stage}{certificates}")

    def buildah(*arguments):
        storage = ["--root", folder / "images", "--runroot", folder / "buildah", "--storage-driver=vfs"]
        return run("buildah", *storage, *arguments).strip()

    scratch = buildah("from", "scratch")
    buildah("add", scratch, base)
    buildah("commit", "--rm", scratch, f"debian:{SUITE}-slim")
    buildah("build", "--pull-never", "--isolation=chroot", f"--build-context=build={stage}", "--tag=sunstar",
            "--file", PACKAGING / "container/Dockerfile", ROOT)
    config = json.loads(buildah("inspect", "--type=image", "sunstar"))["OCIv1"]["config"]
    return buildah("mount", buildah("from", "--pull-never", "sunstar")), config


class Pod:
    """One ordinal. Its volume outlives its containers, and its address does not."""

    def __init__(self, ordinal, image, switch, folder):
        self.name = f"{SET['metadata']['name']}-{ordinal}"
        self.host = f"{self.name}.{SET['spec']['serviceName']}.{NAMESPACE}.svc"
        self.zone = "abc"[ordinal % 3]
        self.image, self.switch, self.bundle = image, switch, folder / self.name
        self.runc = ["runc", "--root", folder / "runc"]
        self.id = f"{self.name}-{os.getpid()}"
        self.address = self.process = None
        self.running = contextlib.ExitStack()
        self.replace_volume()

    def replace_volume(self):
        data = self.bundle / "data"
        shutil.rmtree(data, ignore_errors=True)
        (data / "lost+found").mkdir(0o700, parents=True)
        os.chown(data, 0, POD["securityContext"]["fsGroup"])
        data.chmod(0o2775)

    def start(self, number, adjust=lambda spec: None):
        """Starts a container at 10.0.0.`number`. `adjust` may change its OCI configuration."""
        self.address = f"10.0.0.{number}"
        inside = self.running.enter_context(namespace(self.name))
        spec = self.oci_spec(inside)
        adjust(spec)
        (self.bundle / "config.json").write_text(json.dumps(spec))
        run("ip", "-n", self.switch, "link", "add", self.name, "up", "master", "br0", "type", "veth",
            "peer", "eth0", "address", f"02:00:00:00:00:{number:02x}", "netns", inside)
        run("ip", "-n", inside, "address", "add", f"{self.address}/24", "dev", "eth0")
        run("ip", "-n", inside, "link", "set", "eth0", "up")
        with open(self.bundle / "log", "ab") as log:
            command = [*self.runc, "run", "--bundle", self.bundle, self.id]
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.running.callback(self.process.wait)
        self.running.callback(subprocess.run, [*self.runc, "kill", self.id, "KILL"], capture_output=True)
        self.running.callback(run, "ip", "-n", self.switch, "link", "delete", self.name)

    def vanish(self):
        """Cuts the link before it kills the container, so that no peer sees a connection close."""
        self.running.close()

    def terminate(self):
        """Sends SIGTERM, and returns the exit code."""
        run(*self.runc, "kill", self.id, "TERM")
        code = self.process.wait(POD.get("terminationGracePeriodSeconds", 30))
        self.vanish()
        return code

    def sunstar(self, *arguments):
        return run(*self.runc, "exec", self.id, "sunstar", *arguments, stdin=subprocess.DEVNULL)

    def probe(self, kind):
        """The HTTP status of one of the manifest's probes, sent from another host without credentials."""
        get = CONTAINER[f"{kind}Probe"]["httpGet"]
        port = next(port["containerPort"] for port in CONTAINER["ports"] if port["name"] == get["port"])
        url = f"http://{self.address}:{port}{get['path']}"
        return int(curl(self.switch, "-o/dev/null", "-w%{http_code}", url))

    def log(self):
        path = self.bundle / "log"
        return path.read_text() if path.exists() else ""

    def value_of(self, variable):
        if "value" in variable:
            return variable["value"]
        if "secretKeyRef" in variable["valueFrom"]:
            return PASSWORD
        fields = {"metadata.name": self.name, "metadata.namespace": NAMESPACE,
                  "metadata.labels['topology.kubernetes.io/zone']": self.zone}
        return fields[variable["valueFrom"]["fieldRef"]["fieldPath"]]

    def oci_spec(self, inside):
        root, config = self.image
        user, security = POD["securityContext"], CONTAINER["securityContext"]
        binds = {CONTAINER["volumeMounts"][0]["mountPath"]: self.bundle / "data",
                 "/etc/hosts": self.bundle.parent / "hosts", "/etc/resolv.conf": "/dev/null"}
        systems = {"/proc": "proc", "/dev": "tmpfs", "/sys": "sysfs", "/sys/fs/cgroup": "cgroup"}
        memory = int(CONTAINER["resources"]["limits"]["memory"].removesuffix("Gi")) << 30
        return {
            "ociVersion": "1.0.2",
            "root": {"path": root, "readonly": security["readOnlyRootFilesystem"]},
            "process": {
                "args": CONTAINER["command"],
                "env": config["Env"] + [f"{each['name']}={self.value_of(each)}" for each in CONTAINER["env"]],
                "cwd": "/",
                "user": {"uid": user["runAsUser"], "gid": user["runAsGroup"]},
                "capabilities": {},
                "noNewPrivileges": not security["allowPrivilegeEscalation"],
            },
            "mounts": [{"destination": path, "type": kind, "source": kind, "options": ["ro"]}
                       for path, kind in systems.items()]
            + [{"destination": path, "source": str(source), "options": ["bind"]} for path, source in binds.items()],
            "linux": {
                "namespaces": [{"type": "pid"}, {"type": "mount"}, {"type": "ipc"},
                               {"type": "network", "path": f"/run/netns/{inside}"}],
                # One CPU instead of the manifest's, because all pods share this machine.
                "resources": {"memory": {"limit": memory}, "cpu": {"quota": 100_000, "period": 100_000}},
                "seccomp": json.loads((PACKAGING / "container/seccomp.json").read_text()),
            },
        }
