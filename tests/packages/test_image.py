"""Starts the container image as Docker and Kubernetes do: without io_uring, and with a volume that belongs to root."""
import json
import platform
import shutil
import subprocess
import unittest

from support import WORK, Network, package, poll, run, warnings

IO_URING = ["io_uring_enter", "io_uring_register", "io_uring_setup"]
ARCH = {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()]


class ContainerImage(unittest.TestCase):
    NEEDS = "needs checkout, curl, dpkg-deb, netns, runc, skopeo, umoci"

    def setUp(self):
        self.directory = WORK / "image"
        shutil.rmtree(self.directory, ignore_errors=True)
        self.directory.mkdir(parents=True)
        self.archive = package(f"*-image-{ARCH}.tar")

    def unpack(self):
        """Returns the unpacked image, with a configuration for the runtime."""
        images, bundle = self.directory / "images", self.directory / "bundle"
        run("skopeo", "--insecure-policy", "copy", f"oci-archive:{self.archive}", f"oci:{images}:filegrid")
        run("umoci", "unpack", "--image", f"{images}:filegrid", bundle)
        return bundle

    def configure(self, bundle, network):
        """Adds the restrictions of usual containers, and a volume."""
        volume = self.directory / "volume"
        volume.mkdir()
        shutil.chown(volume, 0, 1000)
        volume.chmod(0o2770)
        file = bundle / "config.json"
        config = json.loads(file.read_text())
        config["process"]["terminal"] = False
        del config["process"]["rlimits"]
        config["root"]["readonly"] = True
        config["mounts"] = [mount for mount in config["mounts"] if mount["destination"] != "/data"]
        config["mounts"].append({"destination": "/data", "source": str(volume), "options": ["bind", "rw"]})
        (own,) = [one for one in config["linux"]["namespaces"] if one["type"] == "network"]
        own["path"] = network.path
        refused = {"names": IO_URING, "action": "SCMP_ACT_ERRNO"}
        config["linux"]["seccomp"] = {"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [refused]}
        file.write_text(json.dumps(config))

    def test_docker_can_load_the_archive(self):
        image = json.loads(run("skopeo", "inspect", "--config", f"docker-archive:{self.archive}"))
        self.assertEqual(image["config"]["Entrypoint"], ["/usr/bin/filegrid"])

    def test_a_container_keeps_its_files(self):
        network = Network("container")
        self.addCleanup(network.close)
        bundle = self.unpack()
        self.configure(bundle, network)
        files = "https://127.0.0.1:8443/dav/"
        password = None
        for number in range(2):
            name, log = f"{network.name}-{number}", self.directory / f"log-{number}"
            with log.open("w") as output:
                runtime = subprocess.Popen(["runc", "run", "--bundle", bundle, name], stdout=output, stderr=output)
            self.addCleanup(subprocess.run, ["runc", "delete", "--force", name], stderr=subprocess.DEVNULL)
            poll(lambda: network.run("curl", "-sSf", "http://127.0.0.1:9100/readyz"))
            curl = ["curl", "-sSfk", "--user"]
            if password is None:
                shown = run("runc", "exec", name, "filegridctl", "account", "create", "anna", "--access", "RW")
                password = shown.split("Password: ")[1].strip()
                network.run(*curl, f"anna:{password}", "--upload-file", __file__, files)
            self.assertIn("test_image", network.run(*curl, f"anna:{password}", files + "test_image.py"))
            run("runc", "kill", name, "TERM")
            self.assertEqual(runtime.wait(), 0)
            (warning,) = warnings(log.read_text())
            self.assertIn("cannot use io_uring", warning)


if __name__ == "__main__":
    unittest.main()
