"""Unacknowledged messages must be resent in their original order [MQTT-4.6.0-1, MQTT-4.6.0-6]."""

from harness import Client, cluster

with cluster():
    subscriber = Client(1, "subscriber")
    subscriber.subscribe()
    publisher = Client(1, "publisher")
    for number in range(1, 6):
        publisher.publish(number)
    sent = subscriber.receive(5, acknowledge=False)
    subscriber.close()
    print(f"sent {sent}, resent {Client(1, 'subscriber').receive(5)}")
