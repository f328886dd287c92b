services:
  app:
    image: plain:1
    restart: unless-stopped
    environment: [REPLY=reachable, "EDIT=${EDIT:-}"]
    volumes: ["data:/named"]
  proxy: {image: "plain:1"}
volumes:
  data:
