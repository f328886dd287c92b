package main

import (
	"regexp"
	"slices"
	"testing"

	"github.com/spf13/pflag"
)

// listsValues matches the help of a flag that takes one of a few words.
var listsValues = regexp.MustCompile(`: [a-z-]+(, [a-z-]+)* or [a-z-]+\b`)

func TestEveryCommandCompletesItsArguments(t *testing.T) {
	commands := runnableCommands()
	for path, cmd := range commands {
		if cmd.ValidArgsFunction == nil && cmd.ValidArgs == nil {
			t.Errorf("add the arguments of %q to completionsByCommand", path)
		}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			hasCandidates := slices.Contains([]string{"from", "to", "node", "role"}, f.Name) || listsValues.MatchString(f.Usage) && f.NoOptDefVal == ""
			if _, completes := cmd.GetFlagCompletionFunc(f.Name); hasCandidates && !completes {
				t.Errorf("add --%s of %q to completionsByCommand", f.Name, path)
			}
		})
	}
	for path, c := range completionsByCommand {
		cmd := commands[path]
		if cmd == nil {
			t.Errorf("there is no command %q", path)
			continue
		}
		for name := range c.flags {
			if cmd.Flag(name) == nil {
				t.Errorf("%s has no flag --%s", path, name)
			}
		}
	}
}
