// The AWS SDK for JavaScript with its default addressing. Arguments: a bucket to create, and an empty one that must stay as it is.
import assert from "node:assert/strict";
import dns from "node:dns";
import { createRequire } from "node:module";
import { argv, env } from "node:process";

const { S3 } = createRequire(new URL("../../../target/node/", import.meta.url))("@aws-sdk/client-s3");
const [Bucket, other] = argv.slice(2);

// Not every system resolves the subdomains of localhost.
const hosts = new Set();
const { lookup } = dns;
dns.lookup = (host, ...rest) => {
  hosts.add(host);
  return lookup("127.0.0.1", ...rest);
};

const endpoint = new URL(env.AWS_ENDPOINT_URL);
const s3 = new S3({ endpoint: endpoint.href });

await assert.rejects(s3.headBucket({ Bucket }), { name: "NotFound" });
await assert.rejects(s3.putObject({ Bucket, Key: "folder/", Body: "" }), { name: "NoSuchBucket" });
await assert.rejects(s3.deleteObject({ Bucket, Key: other }), { name: "NoSuchBucket" });
await s3.createBucket({ Bucket });

const Key = `${other}/today`;
await s3.putObject({ Bucket, Key, Body: "sales" });
await s3.copyObject({ Bucket, Key: other, CopySource: `${Bucket}/${Key}` });
const copy = await s3.getObject({ Bucket, Key: other });
assert.equal(await copy.Body.transformToString(), "sales");

await s3.deleteObject({ Bucket, Key: other });
assert.equal((await s3.listObjectsV2({ Bucket })).KeyCount, 1);
assert.deepEqual([...hosts], [`${Bucket}.${endpoint.hostname}`]);
