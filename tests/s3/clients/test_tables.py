"""pyarrow and deltalake."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pyarrow as pa
import pyarrow.dataset as ds
from cluster import PEERS, TIMEOUT_SECONDS, data, keys
from deltalake import CommitProperties, DeltaTable, write_deltalake
from pyarrow.fs import FileSelector, S3FileSystem

WRITERS = 20


def test_pyarrow_writes_and_reads_a_parquet_dataset(cluster, s3, bucket):
    writer, reader = (
        S3FileSystem(
            access_key=cluster.access_key,
            secret_key=cluster.secret_key,
            region=cluster.region,
            endpoint_override=endpoint,
            tls_ca_file_path=cluster.ca,
        )
        for endpoint in cluster.endpoints[:2]
    )
    rows = range(600)
    table = pa.table({"id": rows, "blob": [data(1000, row) for row in rows], "city": ["Köln", "New York", "Oslo"] * 200})
    path = f"{bucket}/dataset"
    ds.write_dataset(table, path, filesystem=writer, format="parquet", partitioning=["city"], partitioning_flavor="hive")
    assert len(reader.get_file_info(FileSelector(path))) == 3
    dataset = ds.dataset(path, filesystem=reader, format="parquet", partitioning="hive")
    assert dataset.to_table().sort_by("id").equals(table)
    assert dataset.to_table(columns=["id"], filter=ds.field("city") == "Oslo")["id"].to_pylist() == list(rows[2::3])
    writer.delete_dir(path)
    assert keys(s3, bucket) == []


def test_concurrent_delta_appends_are_all_kept(cluster, s3, bucket, monkeypatch):
    if cluster.ca:
        monkeypatch.setenv("SSL_CERT_FILE", cluster.ca)
    options = {"AWS_ACCESS_KEY_ID": cluster.access_key, "AWS_SECRET_ACCESS_KEY": cluster.secret_key, "AWS_REGION": cluster.region}
    options["AWS_ALLOW_HTTP"] = str(cluster.scheme == "http").lower()
    peers = [options | {"AWS_ENDPOINT_URL": endpoint} for endpoint in cluster.endpoints]
    url = f"s3://{bucket}/table"
    DeltaTable.create(url, pa.schema({"writer": pa.int64()}), storage_options=peers[0])
    barrier = threading.Barrier(WRITERS, timeout=TIMEOUT_SECONDS)

    def append(writer: int) -> None:
        table = DeltaTable(url, storage_options=peers[writer % PEERS])
        # All writers have read version 0, so all compete for version 1.
        barrier.wait()
        # A writer can lose to each of the others, and by default gives up after 15 attempts.
        retries = CommitProperties(max_commit_retries=2 * WRITERS)
        write_deltalake(table, pa.table({"writer": [writer]}), mode="append", commit_properties=retries)

    with ThreadPoolExecutor(WRITERS) as pool:
        list(pool.map(append, range(WRITERS)))
    table = DeltaTable(url, storage_options=peers[1])
    assert sorted(table.to_pyarrow_table(engine="datafusion")["writer"].to_pylist()) == list(range(WRITERS))
    assert table.version() == WRITERS
    assert sum(key.endswith(".parquet") for key in keys(s3, bucket)) == WRITERS
