services:
  name: {image: "plain:1", user: app}
  number: {image: "plain:1", user: "1000"}
  unknown: {image: "plain:1", user: "4000:4001", group_add: ["44"]}
  root: {image: "unprivileged:1", user: root, working_dir: /created}
