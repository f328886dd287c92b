package main

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/kubectl"
)

// ownCommands returns the descendants of cmd that do not come from kubectl.
func ownCommands(cmd *cobra.Command) (own []*cobra.Command) {
	for _, c := range cmd.Commands() {
		if !kubectl.IsUpstream(c) {
			own = append(own, c)
		}
		own = append(own, ownCommands(c)...)
	}
	return own
}

// pathOf returns a command's path without the program's name.
func pathOf(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().Name()+" ")
}

// synonyms are the groups of subcommand names that mean the same.
var synonyms = [][]string{{"ls", "list"}, {"rm", "remove", "delete"}}

// acceptCommonSpellings gives cmd the synonyms of its name, and lets its durations have days.
func acceptCommonSpellings(cmd *cobra.Command) {
	for _, names := range synonyms {
		if slices.Contains(names, cmd.Name()) {
			cmd.Aliases = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == cmd.Name() })
		}
	}
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if _, done := f.Value.(longDuration); !done && f.Value.Type() == "duration" {
			f.Value = longDuration{f.Value}
		}
	})
}

// longDuration adds the units d, w and y to a duration flag.
type longDuration struct{ pflag.Value }

var (
	longUnit     = regexp.MustCompile(`\d*\.?\d+[dwy]`)
	hoursPerUnit = map[byte]float64{'d': 24, 'w': 7 * 24, 'y': 365 * 24}
)

// Set implements [pflag.Value].
func (d longDuration) Set(text string) error {
	return d.Value.Set(longUnit.ReplaceAllStringFunc(text, func(part string) string {
		number, unit := part[:len(part)-1], part[len(part)-1]
		count, _ := strconv.ParseFloat(number, 64) // an overflow yields an invalid duration
		return strconv.FormatFloat(count*hoursPerUnit[unit], 'f', -1, 64) + "h"
	}))
}
