services:
  my_db: {image: "plain:1", environment: [REPLY=underscore]}
  api.internal: {image: "plain:1", environment: [REPLY=dot]}
  2Fa: {image: "plain:1", environment: [REPLY=digit]}
  client: {image: "plain:1"}
