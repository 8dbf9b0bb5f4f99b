"""Validates the manifests for Docker Compose and Kubernetes with the programs that would read them."""
import shutil
import subprocess
import unittest

from support import ROOT, WORK, Network, poll, run

PACKAGING = ROOT / "packaging"


class Compose(unittest.TestCase):
    NEEDS = "needs docker-compose"

    def test_docker_compose_accepts_its_files(self):
        for file in PACKAGING.glob("compose*.yaml"):
            run("docker-compose", "--file", file, "config", "--quiet")


class Kubernetes(unittest.TestCase):
    NEEDS = "needs etcd, kube-apiserver, kubectl, netns, openssl"

    def test_kubernetes_creates_the_objects(self):
        """Applies the manifest to an API server with the strictest rules for pods."""
        directory = WORK / "kubernetes"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        network = Network("kubernetes")
        self.addCleanup(network.close)
        key = directory / "service-accounts.key"
        run("openssl", "genrsa", "-out", key)
        (directory / "tokens").write_text("secret,test,test,system:masters\n")
        server = ["kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--cert-dir={directory}",
                  "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--token-auth-file={directory}/tokens",
                  "--service-account-issuer=https://localhost", f"--service-account-key-file={key}",
                  f"--service-account-signing-key-file={key}", "--service-cluster-ip-range=10.96.0.0/16"]
        with (directory / "log").open("w") as log:
            for command in [["etcd", f"--data-dir={directory}/etcd"], server]:
                process = subprocess.Popen(network.command(*command), stdout=log, stderr=log)
                self.addCleanup(process.wait)
                self.addCleanup(process.kill)

        def kubectl(*arguments):
            return network.run("kubectl", "--server=https://127.0.0.1:6443", "--insecure-skip-tls-verify",
                               "--token=secret", *arguments)

        poll(lambda: kubectl("get", "--raw", "/readyz"))
        poll(lambda: kubectl("label", "namespace", "default", "pod-security.kubernetes.io/warn=restricted"))
        shown = kubectl("apply", "--filename", PACKAGING / "kubernetes.yaml")
        self.assertEqual({line.rsplit(" ", 1)[1] for line in shown.splitlines()}, {"created"}, shown)


if __name__ == "__main__":
    unittest.main()
