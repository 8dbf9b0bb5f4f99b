"""Mail server on loopback that writes each mail as a line of JSON: mail_server.py DIRECTORY MODE.

MODE is plain, starttls or implicit; the last two need a login. The file `port` gets the port. While the file `refuse`
exists, each mail is written and then refused. While `linger` exists, QUIT gets no reply. The mailbox `gone` is
refused, and XOAUTH2 accepts the token `second`.
"""

import asyncio
import base64
import email
import email.policy
import json
import ssl
import sys
from pathlib import Path

from aiosmtpd.smtp import SMTP, AuthResult

directory, mode = Path(sys.argv[1]), sys.argv[2]


class Handler:
    async def handle_RCPT(self, _server, _session, envelope, address, _options):  # noqa: N802
        if address.startswith("gone@"):
            return "550 no such mailbox"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def auth_XOAUTH2(self, server, arguments):  # noqa: N802
        expected = b"user=files@example.com\x01auth=Bearer second\x01\x01"
        is_valid = base64.b64decode(arguments[1]) == expected
        if not is_valid:
            await server.challenge_auth('{"status":"401"}')
        return AuthResult(success=is_valid, handled=False)

    async def handle_DATA(self, server, _session, envelope):  # noqa: N802
        mail = email.message_from_bytes(envelope.content, policy=email.policy.default)
        is_refused = (directory / "refuse").exists()
        line = {
            "recipients": envelope.rcpt_tos,
            "headers": {name.lower(): str(value) for name, value in mail.items()},
            "text": mail.get_content().replace("\r\n", "\n"),
            "isEncrypted": server.transport.get_extra_info("ssl_object") is not None,
            "isRefused": is_refused,
            "options": envelope.mail_options,
        }
        with (directory / "mails").open("a") as mails:
            mails.write(json.dumps(line) + "\n")
        return "451 try again later" if is_refused else "250 queued"

    async def handle_QUIT(self, _server, _session, _envelope):  # noqa: N802
        if (directory / "linger").exists():
            await asyncio.Event().wait()
        return "221 bye"


def authenticate(_server, _session, _envelope, _mechanism, login):
    return AuthResult(success=(login.login, login.password) == (b"files@example.com", b"p:w/d"), handled=False)


async def main():
    options, context = {}, None
    if mode != "plain":
        context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
        context.load_cert_chain(directory / "certificate.pem", directory / "key.pem")
        options = {"authenticator": authenticate, "auth_required": True, "auth_require_tls": mode == "starttls"}
    if mode == "starttls":
        options |= {"tls_context": context, "require_starttls": True}
    server = await asyncio.get_running_loop().create_server(
        lambda: SMTP(Handler(), hostname="localhost", enable_SMTPUTF8=True, **options),
        "127.0.0.1",
        0,
        ssl=context if mode == "implicit" else None,
    )
    (directory / "port").write_text(f"{server.sockets[0].getsockname()[1]}\n")
    await server.serve_forever()


asyncio.run(main())
