"""Installs filegrid from the repository with the command of the guide, and uses it outside of the checkout."""

import re
import shlex
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from support import ROOT, poll, run

LISTENERS = ["listen", "listen-tls", "ftp", "ftps", "sftp", "admin", "metrics"]


class CargoInstall(unittest.TestCase):
    NEEDS = "takes minutes; needs cargo, checkout, curl"

    def install(self, directory):
        """Returns the installed program. It is that of the last commit."""
        guide = (ROOT / "docs/guides/install.md").read_text().split("\n## From the source\n")[1]
        command = shlex.split(re.search(r"```sh\n(.*?)\n", guide).group(1))
        clone = directory / "clone"
        run("git", "clone", "--quiet", ROOT, clone)
        run(*command, "--root", directory, "--target-dir", ROOT / "target", cwd=clone)
        # The program must not read anything from its source.
        shutil.rmtree(clone)
        return directory / "bin/filegrid"

    def test_installed_program_takes_an_upload_and_returns_it(self):
        directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="filegrid-")))
        command = [self.install(directory), *(f"--{listener}=127.0.0.1:0" for listener in LISTENERS)]
        output = directory / "output"
        with output.open("w") as file:
            node = self.enterContext(subprocess.Popen(command, cwd=directory, stdout=file, stderr=file))
        self.addCleanup(node.kill)
        # The first start prints these commands.
        poll(lambda: "#setup=" in output.read_text())
        upload, url = re.search(r"(TOKEN=.*curl -sS (\S+)/api/upload.*?)\n", output.read_text(), re.DOTALL).groups()
        download = f'curl -sS "{url}/api/download/single?path=/os-release" -H "Authorization: Bearer $TOKEN"'
        printed = run("bash", "-c", f"{upload} >/dev/null\n{download}", cwd=directory)
        self.assertEqual(printed, Path("/etc/os-release").read_text())
        node.terminate()
        self.assertEqual(node.wait(), 0)
