"""The Python clients of s3-clients.sh, which sets the environment and the working directory."""

import filecmp
import os
import ssl
import sys
import urllib.request
from pathlib import Path

ENDPOINT, CA = os.environ["AWS_ENDPOINT_URL"], os.environ.get("AWS_CA_BUNDLE")


def try_boto3():
    import boto3
    from botocore.config import Config

    s3, medium = boto3.client("s3", endpoint_url=ENDPOINT), Path("tree/medium").read_bytes()
    s3.upload_file("large", "shop", "boto3/large", {"ContentType": "image/png", "Metadata": {"by": "me"}})
    head = s3.head_object(Bucket="shop", Key="boto3/large")
    assert (head["ContentType"], head["Metadata"]) == ("image/png", {"by": "me"}), head
    s3.download_file("shop", "boto3/large", "run/large")
    assert filecmp.cmp("large", "run/large", shallow=False)
    os.remove("run/large")

    assert s3.get_object(Bucket="shop", Key="boto3/native", Range="bytes=5-99")["Body"].read() == medium[5:100]
    s3.copy_object(Bucket="shop", Key="boto3/copy", CopySource="shop/boto3/native")

    stock = {"Bucket": "shop", "Key": "boto3/stock"}
    first = s3.put_object(**stock, Body=b"5", IfNoneMatch="*")
    s3.put_object(**stock, Body=b"4", IfMatch=first["ETag"])
    for condition in [{"IfNoneMatch": "*"}, {"IfMatch": first["ETag"]}]:
        try:
            s3.put_object(**stock, Body=b"3", **condition)
            sys.exit(f"a put with {condition} has succeeded")
        except s3.exceptions.ClientError as error:
            assert error.response["Error"]["Code"] == "PreconditionFailed", error

    pages = s3.get_paginator("list_objects_v2").paginate(Bucket="shop", Prefix="boto3/", MaxKeys=3)
    keys = [entry["Key"] for page in pages for entry in page["Contents"]]
    assert keys == [f"boto3/{name}" for name in ["copy", "large", "native", "stock"]], keys

    tls = ssl.create_default_context(cafile=CA)
    for version in ["s3", "s3v4"]:
        signer = boto3.client("s3", endpoint_url=ENDPOINT, config=Config(signature_version=version))
        target, kind = {"Bucket": "shop", "Key": f"boto3/presigned-{version}"}, "text/plain"
        url = signer.generate_presigned_url("put_object", {**target, "ContentType": kind})
        urllib.request.urlopen(urllib.request.Request(url, medium, {"Content-Type": kind}, method="PUT"), context=tls)
        assert urllib.request.urlopen(signer.generate_presigned_url("get_object", target), context=tls).read() == medium


def try_pyarrow():
    import pyarrow
    from pyarrow import dataset, fs

    s3 = fs.S3FileSystem(
        access_key=os.environ["AWS_ACCESS_KEY_ID"],
        secret_key=os.environ["AWS_SECRET_ACCESS_KEY"],
        region="us-east-1",
        endpoint_override=ENDPOINT,
        tls_ca_file_path=CA,
    )
    table = pyarrow.table({"id": range(30_000), "year": [2020 + row % 3 for row in range(30_000)]})
    by_year = dataset.partitioning(pyarrow.schema([("year", "int64")]), flavor="hive")
    form = {"format": "parquet", "partitioning": by_year}
    dataset.write_dataset(table, "shop/pyarrow", filesystem=s3, **form)
    # The script compares this copy with the keys.
    dataset.write_dataset(table, "run/pyarrow", **form)
    stored = dataset.dataset("shop/pyarrow", filesystem=s3, **form)
    assert stored.to_table().sort_by("id").equals(table)
    assert stored.count_rows(filter=dataset.field("year") == 2021) == 10_000


{"boto3": try_boto3, "pyarrow": try_pyarrow}[sys.argv[1]]()
