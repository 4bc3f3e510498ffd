"""Trials of the usual calls of mc, boto3 and MinIO's SDK for Python."""

import io
import itertools
import os
import threading
from collections.abc import Callable, Iterator

from receiver import Event, Receiver
from results import Result, Setup, at_least, none_of, wait_for
from servers import ARN, Nodes, Shell, credentials
from writers import Writers

PATIENCE_SECONDS = 20
# Receivers must decode this name.
PHOTO = "img/a b+ü.jpg"
EVENTS = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
FILTERS = [{"Name": "prefix", "Value": "img/"}, {"Name": "suffix", "Value": ".jpg"}]


def equal(figure: str, found: object, expected: object) -> Result:
    return none_of(f"{figure}: differences", [] if found == expected else [f"{found}, and not {expected}"])


def events_of_photos(receiver: Receiver, put: Callable[[str], object], delete: Callable[[str], object]) -> Result:
    """The rule is for `img/*.jpg`, and `put` stores three bytes."""
    for key in "img/notes.txt", "other/b.jpg", PHOTO:
        put(key)
    delete(PHOTO)
    expected = [Event(PHOTO, 3), Event(PHOTO, None)]
    receiver.missing(expected, PATIENCE_SECONDS)
    return equal("events", list(receiver.first_arrivals()), expected)


def put_until(node: Nodes, what: str, has_noticed: Callable[[], object]) -> None:
    """Puts objects until a listener has noticed one. Nothing else shows that it is connected."""
    numbers = itertools.count()
    wait_for(what, lambda: node.request("PUT", f"/bench/probe/{next(numbers)}", b"1") and has_noticed())


def mc(setup: Setup) -> Iterator[Result]:
    with Receiver() as receiver, Nodes(setup, 1, receiver.url) as node, Shell(setup, node) as shell:
        shell.run(f"mc alias set new http://{node.address()} {' '.join(credentials(node))}")
        rule = f"new/bench {ARN} --event put,delete --prefix img/ --suffix .jpg"
        shell.run(f"mc event add {rule}; mc event add --ignore-existing {rule}")
        yield equal("mc event ls", shell.run("mc event ls new/bench").split()[:1], [ARN])
        yield events_of_photos(
            receiver,
            lambda key: shell.run(f"printf cat >photo; mc cp photo 'new/bench/{key}'"),
            lambda key: shell.run(f"mc rm 'new/bench/{key}'"),
        )
        shell.run(f"mc event rm {rule}")
        yield equal("mc event rm", shell.run("mc event ls new/bench"), "")

        watch = shell.background("mc watch new/bench")
        put_until(node, "mc watch", lambda: "probe/" in shell.output(watch))
        shell.run(f"mc cp photo 'new/bench/{PHOTO}'; mc rm 'new/bench/{PHOTO}'")
        wait_for("the lines of mc watch", lambda: shell.output(watch).count(PHOTO) >= 2)
        names = [line.partition("s3:")[2].split()[0] for line in shell.output(watch).splitlines() if PHOTO in line]
        yield equal("mc watch", names, ["ObjectCreated:Put", "ObjectRemoved:Delete"])

        with Nodes(setup, 1) as far:
            shell.run(f"mc alias set far http://{far.address()} {' '.join(credentials(far))}; mc mb far/copy")
            shell.background("mc mirror --watch --overwrite --remove new/bench far/copy")
            put_until(node, "mc mirror --watch", lambda: shell.run("mc ls far/copy/probe/"))
            with Writers(node) as writers:
                writers.wait_for(max(500, 2000 * setup.scale))

            # mc copies in parallel, so only the names must be equal: the older of two puts can win.
            def names_in(bucket: str) -> list[str]:
                return shell.run(f"mc find {bucket} --path 'w*'").replace(bucket, "").split()

            seconds = wait_for("the copies", lambda: names_in("new/bench") == names_in("far/copy"))
            yield at_least("mc mirror --watch, objects on both sides", len(names_in("far/copy")), 100)
            yield Result("seconds after the last write", f"{seconds:.1f}")


def with_boto3(setup: Setup) -> Iterator[Result]:
    import boto3

    # No setting of the caller may change the client.
    for name in [name for name in os.environ if name.startswith("AWS_") or name.lower().endswith("_proxy")]:
        del os.environ[name]
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    with Receiver() as receiver, Nodes(setup, 1, receiver.url) as node:
        access, secret = credentials(node)
        s3 = boto3.Session(access, secret, region_name="us-east-1").client(
            "s3", endpoint_url=f"http://{node.address()}"
        )

        def configured(**configuration: object) -> object:
            s3.put_bucket_notification_configuration(Bucket="bench", NotificationConfiguration=configuration)
            return s3.get_bucket_notification_configuration(Bucket="bench").get("QueueConfigurations")

        rules = [{"Id": "photos", "QueueArn": ARN, "Events": EVENTS, "Filter": {"Key": {"FilterRules": FILTERS}}}]
        yield equal("stored rules", configured(QueueConfigurations=rules), rules)
        yield events_of_photos(
            receiver,
            lambda key: s3.put_object(Bucket="bench", Key=key, Body=b"cat"),
            lambda key: s3.delete_object(Bucket="bench", Key=key),
        )
        yield equal("removed rules", configured(), None)


def with_minio_sdk(setup: Setup) -> Iterator[Result]:
    from minio import Minio
    from minio.notificationconfig import NotificationConfig, PrefixFilterRule, QueueConfig, SuffixFilterRule

    with Receiver() as receiver, Nodes(setup, 1, receiver.url) as node:
        client = Minio(node.address(), *credentials(node), secure=False)
        rule = QueueConfig(
            queue=ARN,
            events=EVENTS,
            config_id="photos",
            prefix_filter_rule=PrefixFilterRule("img/"),
            suffix_filter_rule=SuffixFilterRule(".jpg"),
        )
        client.set_bucket_notification("bench", NotificationConfig(queue_config_list=[rule]))
        yield equal("stored rules", client.get_bucket_notification("bench").queue_config_list, [rule])
        yield events_of_photos(
            receiver,
            lambda key: client.put_object("bench", key, io.BytesIO(b"cat"), 3),
            lambda key: client.remove_object("bench", key),
        )
        client.delete_bucket_notification("bench")
        yield equal("removed rules", client.get_bucket_notification("bench").queue_config_list, [])

        heard: list[str] = []

        def listen() -> None:
            with client.listen_bucket_notification("bench", prefix="probe/") as events:
                heard.append(next(events)["Records"][0]["eventName"])

        threading.Thread(target=listen, daemon=True).start()
        put_until(node, "listen_bucket_notification", lambda: heard)
        yield equal("listen_bucket_notification", heard, ["s3:ObjectCreated:Put"])
