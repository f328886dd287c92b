podNetwork: cni
serviceRules: false
networkPolicies: false
loopbackAPIPort: 7445
