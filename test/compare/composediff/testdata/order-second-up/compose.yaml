services:
  changed:
    image: plain:1
    environment: ["V_VERSION=${APP_VERSION:-1}"]
    volumes: [/anonymous]
  unchanged: {image: "plain:1", environment: [V_VERSION=1]}
