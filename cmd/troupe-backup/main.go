// Command troupe-backup writes or reads one backup of a volume. The agent starts it;
// people use "troupe volume".
package main

import (
	"context"
	"fmt"
	"os"

	"github.com/troupe-sh/troupe/runtime/disk/backup"
)

func main() {
	if len(os.Args) != 2 || os.Args[1] != "serve" {
		fmt.Fprintln(os.Stderr, `troupe-backup is started by the agent: see "troupe volume --help"`)
		os.Exit(2)
	}
	// Where memory runs out, a backup is to end before a pod does.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0)
	if err := backup.Serve(context.Background(), os.Stdin, os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "troupe-backup:", err)
		os.Exit(1)
	}
}
