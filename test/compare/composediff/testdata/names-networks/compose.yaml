services:
  proxy: {image: "plain:1", environment: [REPLY=proxy], networks: [front]}
  app: {image: "plain:1", environment: [REPLY=app], networks: [front, back]}
  db: {image: "plain:1", environment: [REPLY=db], networks: [back]}
networks:
  front:
  back: {internal: true}
