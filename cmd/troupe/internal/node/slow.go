//go:build linux

package node

import (
	"fmt"
	"io"
	"time"
)

// slowAfter is how long a command waits without saying for what.
const slowAfter = 3 * time.Second

// reportIfSlow prints what the command is waiting for, unless done is called within slowAfter.
func reportIfSlow(w io.Writer, waitingFor string) (done func()) {
	printed := make(chan struct{})
	timer := time.AfterFunc(slowAfter, func() {
		fmt.Fprintln(w, "waiting for", waitingFor)
		close(printed)
	})
	return func() {
		if !timer.Stop() {
			<-printed
		}
	}
}
