package api

// ReasonEvicted is the status and Event reason of a pod that its node evicted, because of resource pressure or
// because the pod exceeded its own limits.
const ReasonEvicted = "Evicted"
