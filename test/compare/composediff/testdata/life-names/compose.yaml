services:
  proxy: {image: "plain:1", environment: [REPLY=proxy], networks: [default, shared]}
  db: {image: "plain:1", environment: ["REPLY=the owner's db"]}
networks:
  shared: {name: "${NETWORK:-life-shared}"}
