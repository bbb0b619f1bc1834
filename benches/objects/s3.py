"""Measurements that use S3's own features: many small objects, listings and multipart uploads. curl is the client."""

import os
import re
import subprocess
import time
from pathlib import Path
from statistics import median

from peers import Cluster, require, wait_until
from transfer import MIB, Endpoint, RandomFile

CLIENTS = 64
SMALL_BYTES = 4096
PAGE_KEYS = 1000
PAGES_TIMED = 15
# The defaults of the AWS CLI.
PART_MIB = 8
PARTS_IN_FLIGHT = 10


def create_bucket(cluster: Cluster) -> Endpoint:
    [token] = cluster.run("token", "create", "bench", "--rights", "write", "--s3")
    bucket = Endpoint.of_bucket(f"http://{cluster.s3_addresses[0]}/bench", "local", "bench", token["secret_access_key"])
    request(bucket, "", "--request", "PUT")
    return bucket


def request(bucket: Endpoint, path: str, *flags: str) -> str:
    return subprocess.check_output(bucket.curl(path, *flags), text=True)


def concurrently(bucket: Endpoint, path: str, count: int, *flags: str, clients: int = CLIENTS) -> tuple[float, list[str]]:
    """Sends a request for each number of the range in `path`. Returns their rate, and the bytes received and the ETag of each."""
    report = ["--output", os.devnull, "--write-out", "%{size_download} %header{etag}\\n"]
    parallel = ["--parallel", "--parallel-immediate", "--parallel-max", str(clients), "--no-progress-meter"]
    start = time.monotonic()
    lines = request(bucket, path, *parallel, *report, *flags).splitlines()
    rate = count / (time.monotonic() - start)
    require(len(lines) == count and all('"' in line for line in lines), f"a request for {bucket.url}{path} failed")
    return rate, lines


def put_distinct(bucket: Endpoint, directory: Path, count: int) -> float:
    """Uploads the files 1 to `count` of a directory, under its name."""
    # For a URL that ends with a slash, curl appends the file's name.
    return concurrently(bucket, f"/{directory.name}/", count, "--upload-file", f"{directory}/[1-{count}]")[0]


def get_distinct(bucket: Endpoint, directory: Path, count: int) -> float:
    rate, lines = concurrently(bucket, f"/{directory.name}/[1-{count}]", count)
    require(all(line.startswith(f"{SMALL_BYTES} ") for line in lines), "an object has the wrong size")
    return rate


def small_files(directory: Path, count: int) -> Path:
    """Files with different contents, because Garage stores equal blocks once."""
    directory.mkdir()
    for number in range(1, count + 1):
        (directory / str(number)).write_bytes(os.urandom(SMALL_BYTES))
    return directory


def fill(bucket: Endpoint, file: Path, first: int, last: int) -> None:
    """Stores a file under the names `key-FIRST` to `key-LAST`."""
    concurrently(bucket, f"/key-[{first:07}-{last:07}]", last - first + 1, "--upload-file", str(file))


def page_ms(bucket: Endpoint, objects: int) -> float:
    """The median time of a full page, at positions spread over the bucket."""
    times = []
    for start in range(0, objects - PAGE_KEYS, (objects - PAGE_KEYS) // PAGES_TIMED + 1):
        page = request(bucket, f"?list-type=2&start-after=key-{start:07}", "--write-out", "\\n%{time_total}")
        require(page.count("<Key>") == PAGE_KEYS, "a page is not full")
        times.append(1000 * float(page.rpartition("\n")[2]))
    return median(times)


def upload_in_parts(bucket: Endpoint, name: str, part: RandomFile, count: int) -> float:
    """Uploads `count` copies of a part as one object, and returns the speed in MiB/s."""
    start = time.monotonic()
    [upload] = re.findall("<UploadId>(.*)</UploadId>", request(bucket, f"/{name}?uploads=", "--request", "POST"))
    path = f"/{name}?partNumber=[1-{count}]&uploadId={upload}"
    _, lines = concurrently(bucket, path, count, "--upload-file", str(part.path), clients=PARTS_IN_FLIGHT)
    parts = "".join(f"<Part><PartNumber>{n}</PartNumber><ETag>{lines[0].split()[1]}</ETag></Part>" for n in range(1, count + 1))
    request(bucket, f"/{name}?uploadId={upload}", "--data", f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>")
    return count * part.mib / (time.monotonic() - start)


def collection_seconds(cluster: Cluster, bucket: Endpoint, file: RandomFile) -> float:
    """The time from the deletion of an object until its chunks are gone."""

    def reclaimed() -> int:
        return sum(int(status["objects"]["reclaimed_bytes"]) for status in cluster.statuses())

    def is_collected() -> bool:
        time.sleep(2)
        return reclaimed() >= before + file.mib * MIB

    bucket.upload(file)
    before, start = reclaimed(), time.monotonic()
    request(bucket, f"/{file.path.name}", "--request", "DELETE")
    wait_until("the garbage to be collected", is_collected)
    return time.monotonic() - start
