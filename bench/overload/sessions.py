"""Cells for the limits of FTP, SFTP and SCP sessions."""

from collections.abc import Callable, Iterator
from functools import partial

import paramiko  # type: ignore[import-untyped]

from .clients import Channel, Reply, Scp, Sftp, string
from .node import MIB
from .sizes import KIB, with_file
from .trial import Cell, Trial


def ftp_line(length: int, logs_in: bool, trial: Trial) -> None:
    trial.note(trial.ftp(logs_in).command("NOOP " + "a" * length))


def ftp_pipeline(trial: Trial) -> None:
    ftp = trial.ftp()
    ftp.stream.sendall(b"NOOP\r\n" * 160)
    for _ in range(160):
        trial.note(ftp.reply())


def ftp_pattern(trial: Trial) -> None:
    trial.customer.fill("d", 1000, name_bytes=255)
    ftp = trial.ftp()
    # A pattern is a name, so the second one is the longest that reaches the matcher.
    for pattern in ("*" * 2560, "*0" * 127 + "x"):
        with ftp.open_data():
            reply = ftp.command(f"NLST d/{pattern}")
            trial.note(ftp.reply() if reply.is_served else reply)


def sftp_handles(kind: int, payload: Callable[[int], bytes], trial: Trial) -> None:
    with_file(trial.customer)
    sftp = trial.sftp()
    for turn in trial.rounds(100):
        for index in range(100):
            sftp.request(kind, payload(100 * turn + index))
        for _ in range(100):
            trial.note(sftp.reply())
    trial.pause()


def sftp_write(offset: int, length: int, trial: Trial) -> None:
    sftp = trial.sftp()
    sftp.write(sftp.open("f", Sftp.FOR_WRITING).served().body, offset, bytes(length))
    trial.note(sftp.reply())


def sftp_read(trial: Trial) -> None:
    with_file(trial.customer, bytes(3 * MIB))
    sftp = trial.sftp()
    handle = sftp.open("f", Sftp.FOR_READING).served().body
    trial.note(sftp.call(Sftp.READ, handle + bytes(8) + (2550 * KIB).to_bytes(4)))


def sftp_pieces(trial: Trial) -> None:
    """Writes single bytes with gaps between them, from the end of the file to its start."""
    sftp = trial.sftp()
    handle = sftp.open("f", Sftp.FOR_WRITING).served().body
    for turn in trial.rounds(160):
        for index in range(256):
            sftp.write(handle, 2 * (40_960 - 256 * turn - index), b"a")
        for _ in range(256):
            trial.note(sftp.reply())
    trial.note(sftp.call(Sftp.CLOSE, handle))


def ssh_channels(trial: Trial) -> None:
    transport = trial.ssh()
    channels = []
    for _ in trial.rounds(100):
        try:
            channels.append(Channel(transport))
            trial.note(Reply("SSH ok"))
        except paramiko.ChannelException as error:
            trial.note(Reply("SSH error", str(error).encode()))


def scp_source(argument: str, trial: Trial) -> None:
    scp = Scp(trial.ssh(), f"-f {argument}")
    scp.send(b"\0")
    trial.note(scp.reply())


def scp_line(trial: Trial) -> None:
    scp = Scp(trial.ssh(), "-t /")
    scp.reply().served()
    trial.note(scp.command("C0644 0 " + "a" * 12_790))


def cells() -> Iterator[Cell]:
    for way, logs_in in (("before login", False), ("after login", True)):
        yield Cell("FTP line 5 KiB", way, "FTP 5|closed", partial(ftp_line, 50 * KIB, logs_in))
        yield Cell("FTP dropped line 64 KiB", way, "FTP [45]|closed", partial(ftp_line, 640 * KIB, logs_in))
    yield Cell("FTP 16 queued commands", "NOOP", "FTP 200", ftp_pipeline)
    yield Cell("patterns 256 wildcards", "FTP NLST", "FTP", ftp_pattern)
    handles: list[tuple[str, int, Callable[[int], bytes]]] = [
        ("reading", Sftp.OPEN, lambda _: Sftp.opening("f", Sftp.FOR_READING)),
        ("writing", Sftp.OPEN, lambda number: Sftp.opening(str(number), Sftp.FOR_WRITING)),
        ("directories", Sftp.OPENDIR, lambda _: string("/")),
    ]
    for way, kind, payload in handles:
        yield Cell("SFTP 1,000 handles", way, "error", partial(sftp_handles, kind, payload))
    yield Cell("SFTP packet 256 KiB", "WRITE", "error|closed", partial(sftp_write, 0, 2560 * KIB))
    yield Cell("SFTP packet 256 KiB", "READ", "ok", sftp_read)
    yield Cell("SFTP gap 1 GiB", "WRITE", "error", partial(sftp_write, 10 << 30, 1))
    yield Cell("SFTP 4,096 ranges of a file", "WRITE", "ok", sftp_pieces)
    yield Cell("SSH 10 channels", "sessions", "error", ssh_channels)
    yield Cell("SCP line 1,279 bytes", "upload", "error|closed", scp_line)
    for way, braces in (("10,000 paths", "{0,1,2,3,4,5,6,7,8,9}" * 4), ("2^500 paths", "{a,b}" * 500)):
        yield Cell("SCP braces 1,000 paths", way, "error|closed", partial(scp_source, braces))
    yield Cell("patterns 256 wildcards", "SCP", "error|closed", partial(scp_source, "*a" * 2560))
