package daemon

import (
	"errors"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

// Init is PID 1 of pods with shareProcessNamespace. It reaps orphans and returns on SIGTERM or SIGINT. When it
// exits, the kernel kills the namespace's other processes.
func Init() error {
	if os.Getpid() != 1 {
		return errors.New("init can run only as PID 1 of a pod")
	}
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, unix.SIGCHLD, unix.SIGTERM, unix.SIGINT)
	for {
		// Reap before waiting, because a child may have exited before signal.Notify.
		for {
			if pid, err := unix.Wait4(-1, nil, unix.WNOHANG, nil); err != unix.EINTR && pid <= 0 {
				break // no exited child is left
			}
		}
		if sig := <-signals; sig != unix.SIGCHLD {
			return nil
		}
	}
}
