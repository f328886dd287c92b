package dockercompat

// ResolverAnnotation of a pod is "true" if the cluster DNS also answers at 127.0.0.11, the address of Docker's resolver.
const ResolverAnnotation = "troupe.sh/docker-resolver"
