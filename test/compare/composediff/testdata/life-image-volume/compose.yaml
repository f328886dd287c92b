services:
  app:
    image: stateful:1
    restart: always
    environment: ["EDIT=${EDIT:-}"]
    volumes: [/anonymous, "data:/named"]
volumes:
  data:
