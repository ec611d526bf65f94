// Connects at the first input line, and publishes the others. Arguments: TOPIC PORT KEEP_ALIVE SESSION.
#include <MQTTAsync.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int main(int argc, char **argv) {
    if (argc != 5) return 2;
    char url[64], line[64];
    snprintf(url, sizeof url, "tcp://127.0.0.1:%s", argv[2]);
    MQTTAsync client;
    MQTTAsync_connectOptions options = MQTTAsync_connectOptions_initializer;
    options.keepAliveInterval = atoi(argv[3]);
    options.cleansession = strcmp(argv[4], "clean") == 0;
    options.automaticReconnect = 1;
    if (MQTTAsync_create(&client, url, argv[1], MQTTCLIENT_PERSISTENCE_NONE, NULL)) return 1;
    puts("loaded");
    fflush(stdout);
    if (!fgets(line, sizeof line, stdin) || MQTTAsync_connect(client, &options)) return 1;
    while (fgets(line, sizeof line, stdin)) {
        int error = MQTTAsync_send(client, argv[1], strlen(line), line, 1, 0, NULL);
        if (error) fprintf(stderr, "%s: %s\n", argv[1], MQTTAsync_strerror(error));
    }
}
