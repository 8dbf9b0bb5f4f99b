"""SFTP server with one oddity of real mailboxes, which the first argument names.

The second argument is a directory. The server serves `files` in it, and appends each request to `requests`. It prints
the fields of a target as one line of JSON.
"""

import base64
import hashlib
import io
import json
import logging
import os
import socket
import sys
import threading
import time
from pathlib import Path

import paramiko
from paramiko import AUTH_FAILED, AUTH_PARTIALLY_SUCCESSFUL, AUTH_SUCCESSFUL, SFTP_FAILURE, SFTP_NO_SUCH_FILE, SFTP_OK

ODDITY, DIRECTORY = sys.argv[1], Path(sys.argv[2])
PASSWORD = "secret"
MISSING = SFTP_FAILURE if ODDITY == "vague" else SFTP_NO_SUCH_FILE
SIZES = {"size-zero": 0, "size-small": 60, "size-large": 10**7}
# The methods that a login needs, in their order.
STEPS = ODDITY.removeprefix("login:").split(",") if ODDITY.startswith("login:") else ["password"]
if ODDITY == "key-drops":
    STEPS = ["publickey"]


def note(request: str) -> None:
    with (DIRECTORY / "requests").open("a") as requests:
        print(request, file=requests)


def local(path: str) -> Path:
    return DIRECTORY / "files" / path.lstrip("/")


def attributes(path: Path) -> paramiko.SFTPAttributes:
    found = paramiko.SFTPAttributes.from_stat(path.stat(), path.name)
    found.st_size = SIZES.get(ODDITY, found.st_size)
    return found


class Login(paramiko.ServerInterface):
    def __init__(self, connection: socket.socket, is_first: bool) -> None:
        self.connection, self.is_first, self.steps = connection, is_first, list(STEPS)
        self.has_offered = False

    def get_allowed_auths(self, username: str) -> str:
        return self.steps[0]

    def check(self, method: str, is_right: bool) -> int:
        note(method)
        if ODDITY == "slow-reply":
            time.sleep(1)
        if ODDITY.endswith("drops") or (ODDITY == "drops-once" and self.is_first):
            self.connection.shutdown(socket.SHUT_RDWR)
        if method != self.steps[0] or not is_right:
            return AUTH_FAILED
        if len(self.steps) == 1:
            return AUTH_SUCCESSFUL
        del self.steps[0]
        return AUTH_PARTIALLY_SUCCESSFUL

    def check_auth_password(self, username: str, password: str) -> int:
        return self.check("password", password == PASSWORD and not (DIRECTORY / "locked").exists())

    def check_auth_publickey(self, username: str, key: paramiko.PKey) -> int:
        # The first call only asks if the key would be accepted.
        if self.steps[0] == "publickey" and not self.has_offered:
            self.has_offered = True
            return AUTH_SUCCESSFUL
        return self.check("publickey", True)

    def check_auth_interactive(self, username: str, submethods: str) -> paramiko.InteractiveQuery:
        return paramiko.InteractiveQuery("", "", ("Password:", False))

    def check_auth_interactive_response(self, responses: list[str]) -> int:
        return self.check("keyboard-interactive", responses == [PASSWORD])

    def check_channel_request(self, kind: str, chanid: int) -> int:
        return paramiko.OPEN_SUCCEEDED


class Download(paramiko.SFTPHandle):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.content, self.position = path.read_bytes(), 0
        if ODDITY == "read-once":
            path.unlink()

    def read(self, offset: int, length: int) -> bytes | int:
        if offset >= len(self.content):
            note("beyond")
        if ODDITY == "broken" and offset > 0:
            return SFTP_FAILURE
        if ODDITY == "sequential" and offset != self.position:
            return SFTP_FAILURE
        if ODDITY == "sequential" and offset > 200_000:
            length = min(length, 1000 + offset % 9000)
        piece = self.content[offset : offset + length]
        self.position = offset + len(piece)
        return piece

    def close(self) -> None:
        if ODDITY == "read-once":
            raise FileNotFoundError


class Files(paramiko.SFTPServerInterface):
    def list_folder(self, path: str) -> list[paramiko.SFTPAttributes] | int:
        note(f"list {path}")
        return [attributes(entry) for entry in local(path).iterdir()] if local(path).is_dir() else MISSING

    def stat(self, path: str) -> paramiko.SFTPAttributes | int:
        return attributes(local(path)) if local(path).exists() else MISSING

    lstat = stat

    def open(self, path: str, flags: int, attr: paramiko.SFTPAttributes) -> paramiko.SFTPHandle | int:
        note("open")
        return Download(local(path)) if local(path).exists() else MISSING

    def remove(self, path: str) -> int:
        if not local(path).exists():
            return MISSING
        local(path).unlink()
        return SFTP_OK

    def rename(self, oldpath: str, newpath: str) -> int:
        if not local(oldpath).exists():
            return MISSING
        if local(newpath).exists():
            return SFTP_FAILURE
        os.rename(local(oldpath), local(newpath))
        return SFTP_OK


class FixedHashKey(paramiko.RSAKey):
    """Host key that ignores the negotiated hash."""

    def sign_ssh_data(self, data: bytes, algorithm: str | None = None) -> paramiko.Message:
        return super().sign_ssh_data(data, "rsa-sha2-256")


class WrongKey(paramiko.ECDSAKey):
    """Host key that signs other bytes than it should."""

    def sign_ssh_data(self, data: bytes, algorithm: str | None = None) -> paramiko.Message:
        return super().sign_ssh_data(b"other", algorithm)


def main() -> None:
    logging.getLogger("paramiko").addHandler(logging.NullHandler())
    usual_key = paramiko.ECDSAKey.generate()
    wrong_key = WrongKey(vals=(usual_key.signing_key, usual_key.verifying_key))
    rsa_key = FixedHashKey(key=paramiko.RSAKey.generate(2048).key)
    host_key = {"fixed-hash": rsa_key, "wrong-signature": wrong_key}.get(ODDITY, usual_key)
    user_key = io.StringIO()
    digest = base64.b64encode(hashlib.sha256(rsa_key.asbytes()).digest()).decode()
    (DIRECTORY / "rsa-fingerprint").write_text("SHA256:" + digest.rstrip("="))
    paramiko.ECDSAKey.generate().write_private_key(user_key)
    listener = socket.create_server(("127.0.0.1", 0))
    target = {"name": "odd", "kind": "sftp", "host": "127.0.0.1", "port": listener.getsockname()[1], "username": "u"}
    target |= {"hostKey": f"{host_key.get_name()} {host_key.get_base64()}", "password": PASSWORD}
    print(json.dumps(target | {"privateKey": user_key.getvalue()}), flush=True)
    is_first = True
    while True:
        connection = listener.accept()[0]
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        transport = paramiko.Transport(connection)
        if ODDITY.startswith("zlib"):
            transport.get_security_options().compression = [ODDITY]
        transport.add_server_key(rsa_key)
        transport.add_server_key(host_key)
        transport.set_subsystem_handler("sftp", paramiko.SFTPServer, Files)
        transport.start_server(threading.Event(), Login(connection, is_first))
        is_first = False


main()
