package daemon

import (
	"errors"
	"os"
	"os/signal"

	"golang.org/x/sys/unix"
)

// Init is process 1 of pods whose containers share a process namespace: it
// reaps what was orphaned there and ends on SIGTERM or SIGINT, and the kernel
// ends the namespace's other processes with it.
func Init() error {
	if os.Getpid() != 1 {
		return errors.New("init can run only as PID 1 of a pod")
	}
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, unix.SIGCHLD, unix.SIGTERM, unix.SIGINT)
	for {
		// At once, too: whoever ended before the line above was signalled to nobody.
		for {
			if pid, err := unix.Wait4(-1, nil, unix.WNOHANG, nil); err != unix.EINTR && pid <= 0 {
				break
			}
		}
		if sig := <-signals; sig != unix.SIGCHLD {
			return nil
		}
	}
}
