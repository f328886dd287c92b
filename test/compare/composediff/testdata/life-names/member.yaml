services:
  app: {image: "plain:1", environment: [REPLY=app], networks: [shared]}
  db: {image: "plain:1", environment: ["REPLY=the member's db"], networks: [shared]}
networks:
  shared: {name: "${NETWORK:-life-shared}", external: true}
