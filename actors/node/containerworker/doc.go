// Package containerworker manages one container's lifecycle: image pull, creation, start,
// restarts with back-off, and termination.
//
//	Supervisor  its pod worker: 5 restarts in 10m
//	Accepts     pod.Run pod.Revise pod.Enter pod.Leave pod.Stop pod.Seen pod.Health pod.Relieve pod.ImagePulling pod.ImageFound container.Event
//	Emits       pod.Hello pod.ContainerReport pod.Note to its parent; pod.FindImage to images
//	On restart  its parent sends pod.Run with the runtime's current state and the checkpoint; an interrupted hook runs again
//
// # A container's life
//
// A container worker runs one container of a pod's spec as a series of attempts. An attempt is one container in the
// runtime, numbered like restartCount. The last two attempts are kept, so that the previous one's log can be read.
//
// The pod worker decides when the container may run, and the container worker decides everything else:
//
//   - pod.Run comes first, with the spec and the attempts that exist. pod.Revise brings each later spec.
//   - pod.Enter allows a start in the pod's sandbox. Images are requested without waiting for it.
//   - pod.Leave stops the container, to run it again in the next sandbox. pod.Stop stops it permanently.
//   - pod.Health brings a probe's verdict. A container.Event reports an exit, and pod.Seen, a listing of the runtime,
//     reveals an exit whose event was lost. Both only prompt an inspection, whose result decides.
//
// The container worker sends the container's status back in pod.ContainerReport.
//
// # Phases
//
// The state machine has two main variables: the phase is what the container does now, and the goal is why it is being
// stopped. The usual path is idle, waiting, creating, running. These are all transitions:
//
//	from            to              when                                               file
//	idle            running         a running container is adopted                     recovery.go
//	                starting        its postStart hook was interrupted                 recovery.go
//	                checking        an exited container is adopted                     recovery.go
//	                waiting         there is no container, or it never started         recovery.go
//	                ended           the last reported exit was final                   recovery.go
//	waiting         creating        images, sandbox and referenced objects are ready   start.go
//	creating        starting        it has started, and has a postStart hook           start.go
//	                running         it has started                                     start.go
//	                checking        the result of the start is unknown                 start.go
//	                waiting         it could not be created                            start.go
//	checking        running         it did start (or to starting, as above)            run.go
//	                waiting         it never started, and can be tried again           run.go
//	starting        running         the hook has finished, or preStop cancels it       hooks.go
//	(an exit)       backingOff      it restarts after a delay                          restart.go
//	                waiting         it restarts immediately                            restart.go
//	                ended           it does not restart                                restart.go
//	                stoppedInPlace  it stays stopped until a user starts it            stopped.go
//	backingOff      waiting         the delay is over                                  restart.go
//	                                or its image or resources have changed             revise.go
//	                                or a restart was requested                         request.go
//	waiting,        stoppedInPlace  a stop was requested                               stopped.go
//	backingOff
//	stoppedInPlace  waiting         a user starts it, or its image has changed         stopped.go
//	ended           waiting         it must run again in the next sandbox              termination.go
//	(not running)   ended           pod.Stop arrives                                   termination.go
//
// An exit can be found in the phases creating, checking, starting and running. A container that was created but cannot
// start, as when its command does not exist, counts as exited.
//
// # Stopping
//
// A stop is not a phase. The container stays running while termination.go runs its preStop hook, sends the stop signal,
// and sends SIGKILL after the grace period. The goal then tells state.exited what follows:
//
//	goal                cause                                               after the exit
//	keepRunning         none: the container exited by itself                the restart policy and rules decide
//	stopUnhealthy       a failed liveness or startup probe (probe.go)       it restarts, unless its policy is Never
//	                    or pressure on the node (pressure.go)
//	                    a failed postStart hook (hooks.go)                  the restart policy and rules decide
//	restartWithNewSpec  a new image (revise.go), a resize that requires     it restarts without a back-off
//	                    a restart (resize.go), a user's request
//	                    (request.go)
//	leaveSandbox        pod.Leave                                           it waits for pod.Enter, if it is to run again
//	stopPermanently     pod.Stop                                            it has ended
//
// A requested stop uses the goal restartWithNewSpec too, but leads to stoppedInPlace.
//
// The first restart in a row is immediate. The back-off then doubles up to a cap, and starts over after a long run.
// restart.go has the figures, which are kubelet's unless the pod's annotations set others.
//
// # Recovery
//
// Containers outlive the agent. A new container worker adopts the newest attempt, which means that it takes that
// container over without a restart. It combines three sources: the runtime's containers, the pod's last reported status,
// and a checkpoint on disk. The checkpoint (checkpoint.go) has what the other two lack: the back-off, an unfinished
// postStart hook and a stop in progress.
//
// Starts, hooks, stop signals and reports wait until the checkpoint is saved (writeahead.go), so an interrupted hook is
// repeated rather than lost. They continue if the write fails or is slow, and SIGKILL never waits.
package containerworker
