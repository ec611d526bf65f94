"""A subscriber's node is killed for good while 21 messages are queued. How many arrive at another node?"""

import time

from harness import Client, cluster

with cluster() as nodes:
    subscriber = Client(3, "subscriber")
    subscriber.subscribe()
    subscriber.close()
    # Both pauses let a broker that replicates asynchronously catch up.
    time.sleep(2)
    publisher = Client(1, "publisher")
    for number in range(1, 22):
        publisher.publish(number)
    time.sleep(2)
    nodes[3].kill()

    subscriber = Client(2, "subscriber")
    if not subscriber.session_present:
        subscriber.subscribe()
    print(f"session present: {subscriber.session_present}, received {len(subscriber.receive(21))} of 21")
