services:
  first:
    image: unprivileged:1
    volumes: ["data:/seeded"]
  second:
    image: plain:1
    depends_on: [first]
    volumes: ["data:/private"]
volumes: {data: {}}
