services:
  worker:
    image: plain:1
    deploy: {replicas: 2}
  client: {image: "plain:1"}
  debug: {image: "plain:1", profiles: [debug]}
