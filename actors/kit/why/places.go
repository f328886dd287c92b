package why

// Where those stand who know of objects that others look after too.
const (
	Scheduler = "control/controllers/scheduler"         // of pods that have no node yet
	Liveness  = "control/controllers/liveness"          // of nodes
	Guests    = "control/controllers/guests"            // of those that Kubernetes' own controllers look after
	Dormant   = "control/controllers/pods"              // of pods that have no actor there
	Garbage   = "control/controllers/garbage"           // of objects that have no actor of their own
	Volumes   = "control/controllers/persistentvolumes" // its children, of the claims that they are bound to
	Pods      = "node/pods"                             // of the pods of its machine
	Clock     = "node/clock"                            // of clock skew, as its node measures it
	Images    = "node/images"                           // of images, on its machine
)
