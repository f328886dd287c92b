// Command containerd-shim-troupe-v2 runs the containers of one pod with runc. containerd starts it.
package main

import (
	"fmt"
	"os"

	"github.com/troupe-sh/troupe/runtime/shim"
)

func main() {
	if err := shim.Run(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "containerd-shim-troupe-v2:", err)
		askedForHelp := len(os.Args) == 2 && os.Args[1] == "--help" // shim.Run returns its usage as an error
		if !askedForHelp {
			os.Exit(1)
		}
	}
}
