services:
  app:
    image: plain:1
    ports: ["127.0.0.1:18011:80", "${ADDRESS}:18012:80", "0.0.0.0:18013:80"]
