version: 2
updates:
  - package-ecosystem: gomod
    directory: /
    schedule:
      interval: weekly
    groups:
      kubernetes: # its modules must have one version
        patterns: ["k8s.io/*"]
      patches:
        update-types: [patch]
    ignore: # a minor release of these changes the API that Troupe serves; see docs/internals/decisions.md
      - dependency-name: "k8s.io/*"
        update-types: ["version-update:semver-minor"]
      - dependency-name: github.com/containerd/containerd/v2
        update-types: ["version-update:semver-minor"]
  - package-ecosystem: github-actions
    directory: /
    schedule:
      interval: monthly
