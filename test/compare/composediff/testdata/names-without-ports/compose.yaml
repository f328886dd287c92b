services:
  app: {image: "plain:1", environment: [REPLY=app]}
  redis: {image: "plain:1", environment: [REPLY=redis], expose: [6379]}
