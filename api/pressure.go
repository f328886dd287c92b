package api

// ReasonEvicted is that of a pod that its machine ended to get room, or for its own limits,
// and of the event that says so.
const ReasonEvicted = "Evicted"
