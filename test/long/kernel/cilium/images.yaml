# These values select the images that test/lab/images builds. They have no Envoy.
image: {override: "troupe.example/cilium:test"}
operator:
  image: {override: "troupe.example/cilium-operator:test"}
envoy: {enabled: false}
extraArgs: [--disable-envoy-version-check]
