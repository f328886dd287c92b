// Command suites runs the test suites, which table.go declares. Each suite is a make target that calls this command
// in the repository's root, with make's variables in the environment.
//
//	suites NAME        # run a suite
//	suites -nightly    # print the jobs of the nightly workflow as JSON
//
// After a change to the table, "make docs" regenerates targets.mk and the tables in CONTRIBUTING.md.
// The command imports only the standard library, because it is compiled before anything else can start.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 1 {
		return errors.New("usage: suites NAME | -nightly")
	}
	if args[0] == "-nightly" {
		return json.NewEncoder(os.Stdout).Encode(nightlyJobs(table(variables{})))
	}
	// Ctrl-C reaches the running command too. Wait until it has cleaned up.
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)
	v := variablesFromEnvironment()
	r := &runner{variables: v, suites: table(v), out: os.Stdout, interrupts: interrupts}
	return r.run(args[0])
}
