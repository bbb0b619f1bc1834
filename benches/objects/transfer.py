"""Random files, and their transfer with curl."""

import copy
import os
import subprocess
import time
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from peers import TIMEOUT_S, require

MIB = 1 << 20


class RandomFile:
    """Data that can be neither compressed nor deduplicated."""

    def __init__(self, path: Path, mib: int) -> None:
        self.path = path
        self.mib = mib
        self.checksum = 0
        with path.open("wb") as file:
            for _ in range(mib):
                block = os.urandom(MIB)
                self.checksum = zlib.crc32(block, self.checksum)
                file.write(block)
            os.fsync(file)

    def repeated(self, count: int) -> "RandomFile":
        """Describes `count` copies of the data, for a download to be verified against. The file still holds one."""
        whole, data = copy.copy(self), self.path.read_bytes()
        whole.mib, whole.checksum = count * self.mib, 0
        for _ in range(count):
            whole.checksum = zlib.crc32(data, whole.checksum)
        return whole


@dataclass
class Endpoint:
    """A URL under which files are stored by name, and the curl flags that it needs. Speeds are in MiB/s."""

    url: str
    flags: Sequence[str] = ()

    @staticmethod
    def of_bucket(url: str, region: str, key: str, secret: str) -> "Endpoint":
        # An unsigned payload spares both sides a SHA-256 of the data.
        payload = "x-amz-content-sha256: UNSIGNED-PAYLOAD"
        return Endpoint(url, ["--aws-sigv4", f"aws:amz:{region}:s3", "--user", f"{key}:{secret}", "--header", payload])

    def curl(self, path: str, *flags: str) -> list[str]:
        common = ["--disable", "--silent", "--show-error", "--fail", "--noproxy", "*", "--max-time", str(TIMEOUT_S)]
        return ["curl", *common, *self.flags, *flags, self.url + path]

    def command(self, file: RandomFile) -> list[str]:
        return self.curl(f"/{file.path.name}")

    def speed_of(self, file: RandomFile, *flags: str) -> float:
        start = time.monotonic()
        result = subprocess.run([*self.command(file), *flags, "--output", os.devnull], check=False)
        require(result.returncode == 0, f"a transfer of {self.url}/{file.path.name} failed")
        return file.mib / (time.monotonic() - start)

    def upload(self, file: RandomFile, speed_max: float | None = None) -> float:
        limit = ["--limit-rate", str(int(speed_max * MIB))] if speed_max else []
        return self.speed_of(file, "--upload-file", str(file.path), *limit)

    def download(self, file: RandomFile) -> float:
        return self.speed_of(file)

    def verify(self, file: RandomFile) -> None:
        """Downloads the file and compares its length and CRC-32. This is not timed, since it competes with the store for CPU."""
        length = checksum = 0
        with subprocess.Popen(self.command(file), stdout=subprocess.PIPE, pipesize=MIB) as curl:
            while curl.stdout and (block := curl.stdout.read(MIB)):
                length, checksum = length + len(block), zlib.crc32(block, checksum)
        is_intact = (curl.returncode, length, checksum) == (0, file.mib * MIB, file.checksum)
        require(is_intact, f"{self.url}/{file.path.name} differs from what was uploaded")
