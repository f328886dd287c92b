services:
  app:
    image: plain:1
    restart: always
    ports: ["18021:80"]
    healthcheck:
      test: "! test -e /tmp/failures || { echo >>/tmp/failures; false; }"
      interval: 1s
      retries: 1
  client: {image: "plain:1"}
