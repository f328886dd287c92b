// Command troupe-backup writes or restores one backup, or acts as the watchdog of one paused
// pod. The agent starts it; users run "troupe volume".
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/troupe-sh/troupe/runtime/disk/backup"
	"github.com/troupe-sh/troupe/runtime/disk/watchdog"
)

func main() {
	var err error
	switch {
	case len(os.Args) == 2 && os.Args[1] == "serve":
		// The OOM killer should choose a backup before a pod.
		_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
		err = backup.Serve(context.Background(), os.Stdin, os.Stdout)
	case len(os.Args) > 1 && os.Args[1] == watchdog.Command:
		err = watchdog.Run(os.Args[2:])
	default:
		fmt.Fprintln(os.Stderr, `troupe-backup is started by the agent: see "troupe volume --help"`)
		if len(os.Args) != 2 || os.Args[1] != "--help" {
			os.Exit(2)
		}
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "troupe-backup:", err)
		os.Exit(1)
	}
}
