---
# Flow style throughout, as KYAML has it: braces, quoted values, trailing commas.
{
  apiVersion: "v1",
  kind: "Namespace",
  metadata: {
    name: "cloakroom",
    labels: { hooks: "many", },
  },
}
---
{
  "apiVersion": "v1",
  "kind": "Pod",
  metadata: {
    name: "coat",
    namespace: "cloakroom",
    annotations: {
      "example.com/ticket": "0815", # a number that must stay text
    },
  },
  spec: {
    containers: [{
      name: "sleeve",
      image: "troupe-test:1",
      args: [
        "serve",
        "--text=green, \"with\" \u0062uttons",
      ],
      ports: [{
        containerPort: 8080,
      }],
    }],
  },
}
