package why

// The paths of the actors that `troupe why` queries about more than one object. Each comment names what the
// actor explains. Actors under control/ run on the leader, and those under node/ on each node.
const (
	Scheduler = "control/controllers/scheduler"         // unscheduled pods
	Liveness  = "control/controllers/liveness"          // nodes
	Guests    = "control/controllers/guests"            // objects of the embedded Kubernetes controllers
	Dormant   = "control/controllers/pods"              // pods that currently have no control actor
	Garbage   = "control/controllers/garbage"           // objects that have no actor of their own
	Volumes   = "control/controllers/persistentvolumes" // each child explains its volume's PVC
	Pods      = "node/pods"                             // the pods of its node
	Clock     = "node/clock"                            // clock skew, as its node measures it
	Images    = "node/images"                           // the images of its node
)
