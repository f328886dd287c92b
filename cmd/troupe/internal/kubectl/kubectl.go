// Package kubectl adapts kubectl's commands, help and errors to troupe. It also implements
// rolling-update, which kubectl has removed.
package kubectl

import (
	"io"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"k8s.io/apimachinery/pkg/labels"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	utilcomp "k8s.io/kubectl/pkg/util/completion"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/manifestfiles"
)

// kubectlAnnotation marks a command whose help text is kubectl's.
const kubectlAnnotation = "fromKubectl"

// Upstream marks cmd and its current subcommands as kubectl's. Their help gets
// troupe's name, and docs/reference/cli.md lists only their usage lines.
func Upstream(cmd *cobra.Command) *cobra.Command {
	cmd.Annotations = labels.Merge(cmd.Annotations, map[string]string{kubectlAnnotation: "true"})
	for _, c := range cmd.Commands() {
		Upstream(c)
	}
	return cmd
}

// IsUpstream reports whether [Upstream] has marked cmd.
func IsUpstream(cmd *cobra.Command) bool { return cmd.Annotations[kubectlAnnotation] != "" }

var helpReplacer = strings.NewReplacer("kubectl ", "troupe ", "completion.d/kubectl", "completion.d/troupe")

// RewriteHelp puts troupe's name into the help of kubectl's commands. Troupe's own commands
// are left alone: where their help mentions kubectl, it means kubectl.
func RewriteHelp(cmd *cobra.Command) {
	if IsUpstream(cmd) {
		for _, text := range []*string{&cmd.Long, &cmd.Example, &cmd.Short} {
			*text = helpReplacer.Replace(*text)
		}
		cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) { f.Usage = helpReplacer.Replace(f.Usage) })
	}
	for _, c := range cmd.Commands() {
		RewriteHelp(c)
	}
}

// WithResourceCompletion completes the arguments of cmd with resource types and names. kubectl adds this
// in its root command, to avoid an import cycle.
func WithResourceCompletion(f cmdutil.Factory, cmd *cobra.Command) *cobra.Command {
	cmd.ValidArgsFunction = utilcomp.ResourceTypeAndNameCompletionFunc(f)
	return cmd
}

// WithEncodingCheck makes cmd refuse files that it would misread, before it changes any object. checkErr ends the
// command with its exit code for errors.
func WithEncodingCheck(cmd *cobra.Command, checkErr func(error)) *cobra.Command {
	cmd.PreRun = func(cmd *cobra.Command, _ []string) {
		if !cmd.Flags().Changed("raw") { // a raw body need not be text
			checkErr(manifestfiles.Verify(cmdutil.GetFlagStringSlice(cmd, "filename"), cmdutil.GetFlagBool(cmd, "recursive")))
		}
	}
	return cmd
}

// replacingWriter edits kubectl's output. A match must lie within one write.
type replacingWriter struct {
	out         io.Writer
	match       *regexp.Regexp
	replacement string
}

// Write implements [io.Writer].
func (w replacingWriter) Write(p []byte) (int, error) {
	if _, err := w.out.Write(w.match.ReplaceAllLiteral(p, []byte(w.replacement))); err != nil {
		return 0, err
	}
	return len(p), nil
}
