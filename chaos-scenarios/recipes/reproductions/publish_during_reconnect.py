"""A session must keep the messages that arrive while its client reconnects [MQTT-3.1.2-5]. No node fails."""

import time
from concurrent.futures import ThreadPoolExecutor

from harness import Client, cluster


def publish(publisher):
    for number in range(1, 201):
        publisher.publish(number)
        time.sleep(0.01)


with cluster(), ThreadPoolExecutor() as pool:
    subscriber = Client(2, "subscriber")
    subscriber.subscribe()
    subscriber.close()
    # Let a broker that replicates subscriptions asynchronously catch up.
    time.sleep(2)
    publishing = pool.submit(publish, Client(1, "publisher"))
    time.sleep(0.5)
    subscriber = Client(3, "subscriber")
    publishing.result()
    print(f"session present: {subscriber.session_present}, received {len(subscriber.receive(200))} of 200")
