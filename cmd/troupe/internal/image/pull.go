package image

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/util/templates"
	"k8s.io/kubectl/pkg/util/term"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/output"
	"github.com/troupe-sh/troupe/internal/safetext"
	"github.com/troupe-sh/troupe/messages"
)

// maxPasswordBytes exceeds what any registry accepts.
const maxPasswordBytes = 64 << 10

func newImagePull(a *connection.Agent, streams genericiooptions.IOStreams) *cobra.Command {
	var format, username string
	var passwordFromStdin bool
	cmd := &cobra.Command{
		Use:   "pull NAME...",
		Short: "Pull images from their registries",
		Long: templates.LongDesc(`
			Pull images from their registries, even if the node already has them.

			Without --username, the command uses the credentials that "docker login" (config.json in
			DOCKER_CONFIG or ~/.docker) or "podman login" saved for the registry. Mirrors, certificates and
			plain HTTP are configured in the agent's --certs-dir: see "troupe up --help".`),
		Example: templates.Examples(`
			# Pull an image
			troupe image pull nginx:1.27

			# Pull from a private registry
			troupe image pull registry.example.com/web:1 --username alice --password-stdin < password`),
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			if passwordFromStdin != (username != "") {
				return errors.New("--username and --password-stdin must be used together")
			}
			password := ""
			if passwordFromStdin {
				b, err := io.ReadAll(io.LimitReader(streams.In, maxPasswordBytes))
				if err != nil {
					return fmt.Errorf("--password-stdin: %w", err)
				}
				password = strings.TrimRight(string(b), "\r\n")
				if password == "" {
					return errors.New("--password-stdin: standard input is empty")
				}
			}
			c, err := a.Client()
			if err != nil {
				return err
			}
			defer c.Close()
			stderr := safetext.Unwrap(streams.ErrOut)
			progress := &pullDisplay{out: stderr, terminal: term.TTY{Out: stderr}.IsTerminalOut()}
			var pulled []*messages.Image
			var failed []error
			for _, image := range args {
				request := &messages.PullImage{Name: image, Username: username, Password: password}
				if !passwordFromStdin {
					if request.Username, request.Password, err = savedCredentials(image); err != nil {
						failed = append(failed, err)
						continue
					}
				}
				progress.begin(image)
				i, err := c.PullImage(cmd.Context(), request, progress.update)
				progress.end()
				if err != nil {
					failed = append(failed, err)
					continue
				}
				output.ServerWarning(streams.ErrOut, i.GetWarning())
				pulled = append(pulled, i)
				if format == "" {
					fmt.Fprintf(streams.Out, "pulled %s (%s, %s)\n", image, i.Id, megabytes(i.Size))
				}
			}
			if format != "" && len(pulled) > 0 {
				failed = append(failed, output.Messages(streams.Out, format, pulled))
			}
			return errors.Join(failed...)
		},
	}
	cmd.Flags().StringVarP(&format, "output", "o", "", "Output format: json or yaml")
	cmd.Flags().StringVarP(&username, "username", "u", "", "User name for the registry; requires --password-stdin")
	cmd.Flags().BoolVar(&passwordFromStdin, "password-stdin", false, "Read the registry password from standard input")
	return cmd
}

// savedCredentials returns the user's Docker or Podman credentials for an image's registry.
func savedCredentials(image string) (username, password string, err error) {
	ref, err := name.ParseReference(image)
	if err != nil {
		return "", "", nil // the agent reports the invalid name
	}
	found, err := authn.DefaultKeychain.Resolve(ref.Context())
	if err == nil {
		var c *authn.AuthConfig
		if c, err = found.Authorization(); err == nil {
			if c.IdentityToken != "" {
				return "", c.IdentityToken, nil // in place of a password
			}
			return c.Username, c.Password, nil
		}
	}
	return "", "", fmt.Errorf("look up saved credentials for %s: %w; use --username and --password-stdin instead", ref.Context().RegistryStr(), err)
}

// clearLine moves a terminal's cursor to the start of the line and erases the line.
const clearLine = "\r\x1b[K"

// pullDisplay shows the progress of a pull: one updating line on a terminal, otherwise a line per layer.
type pullDisplay struct {
	out        io.Writer
	terminal   bool
	image      string
	lastLine   string
	layersDone int64
}

func (d *pullDisplay) begin(image string) {
	d.image = image
	d.lastLine = ""
	d.layersDone = 0
	fmt.Fprint(d.out, "pulling ", image) // on a terminal, until the first update
	if !d.terminal {
		fmt.Fprintln(d.out)
	}
}

// update shows a progress report. LayersHere and BytesHere count what the node already has.
func (d *pullDisplay) update(s *messages.PullStep) {
	line := fmt.Sprintf("%s: %d of %d layers, %s of %s", d.image, s.LayersHere, s.Layers, megabytes(s.BytesHere), megabytes(s.Bytes))
	if s.Layers == 0 || line == d.lastLine {
		return
	}
	switch {
	case d.terminal:
		fmt.Fprint(d.out, clearLine+line)
	case s.LayersHere > d.layersDone:
		fmt.Fprintln(d.out, line)
	}
	d.lastLine = line
	d.layersDone = s.LayersHere
}

// end clears the line.
func (d *pullDisplay) end() {
	if d.terminal {
		fmt.Fprint(d.out, clearLine)
	}
}
