package compose

import (
	"context"
	"fmt"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/spf13/cobra"
	"k8s.io/kubectl/pkg/util/templates"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// configPrinter holds the flags of "troupe compose config".
type configPrinter struct {
	*options
	format                   string
	quiet, services, volumes bool
}

func newConfig(o *options) *cobra.Command {
	c := &configPrinter{options: o}
	cmd := &cobra.Command{
		Use:   "config [SERVICE...]",
		Short: "Print a Compose project as one resolved file",
		Long: templates.LongDesc(`
			Merge the Compose files, substitute their variables and print the result, which can include
			passwords. The command contacts no cluster. To check that Troupe supports the project's keys,
			use "troupe compose convert".`),
		RunE: func(cmd *cobra.Command, services []string) error { return c.run(cmd.Context(), services) },
	}
	flags := cmd.Flags()
	flags.StringVar(&c.format, "format", output.YAML, "Output format: yaml or json")
	flags.BoolVarP(&c.quiet, "quiet", "q", false, "Only validate the files")
	flags.BoolVar(&c.services, "services", false, "Print only the services' names")
	flags.BoolVar(&c.volumes, "volumes", false, "Print only the volumes' names")
	cmd.MarkFlagsMutuallyExclusive("services", "volumes")
	return cmd
}

func (c *configPrinter) run(ctx context.Context, services []string) error {
	if err := checkFormat(c.format, output.YAML, output.JSON); err != nil {
		return err
	}
	file, err := c.load(ctx, services)
	if err != nil {
		return err
	}
	for _, warning := range file.Warnings {
		c.warn("%s", warning)
	}
	selected, err := file.WithSelectedServices(services)
	if err != nil || c.quiet {
		return err
	}
	selected = selected.WithoutUnnecessaryResources()
	var names []string
	switch {
	case c.services:
		names = selected.ServiceNames()
	case c.volumes:
		names = selected.VolumeNames()
	default:
		return c.printFile(selected)
	}
	for _, name := range names {
		c.report("%s", name)
	}
	return nil
}

func (c *configPrinter) printFile(p *types.Project) error {
	marshal := p.MarshalYAML
	if c.format == output.JSON {
		marshal = p.MarshalJSON
	}
	encoded, err := marshal()
	if err != nil {
		return err
	}
	// The result is a Compose file, in which a single $ would start a variable.
	text := strings.ReplaceAll(string(encoded), "$", "$$")
	_, err = fmt.Fprintln(safetext.Unwrap(c.Out), strings.TrimSuffix(text, "\n"))
	return err
}
