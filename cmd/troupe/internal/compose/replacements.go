package compose

import (
	"fmt"

	"github.com/spf13/cobra"
)

// replacements has the advice for each command of Docker Compose that Troupe lacks.
var replacements = map[string]string{
	"attach":  `use "troupe -n PROJECT attach deployment/SERVICE"`,
	"bridge":  `use "troupe compose convert"`,
	"build":   `use "troupe compose up --build"`,
	"commit":  `add a "build" section to the service, and use "troupe compose up --build"`,
	"cp":      `use "troupe -n PROJECT cp" with a pod from "troupe compose ps"`,
	"create":  `use "troupe compose up", which also starts the services`,
	"events":  `use "troupe -n PROJECT events --watch"`,
	"export":  `use "troupe -n PROJECT volume export" for a volume, or "troupe -n PROJECT cp" for other files`,
	"images":  `use "troupe compose ps"`,
	"kill":    `use "troupe compose stop [SERVICE...]"`,
	"pause":   `use "troupe compose stop [SERVICE...]"`,
	"port":    `use "troupe compose ps"`,
	"publish": `share the Compose file, or the output of "troupe compose convert"`,
	"push":    `use "troupe image push IMAGE" for the cluster, or "docker push" for a registry`,
	"rm":      `use "troupe compose down SERVICE", or "troupe -n PROJECT delete pod" for a container of "run"`,
	"scale":   `set the service's "scale" in the file, and use "troupe compose up"`,
	"stats":   `use "troupe -n PROJECT top pods"`,
	"top":     `use "troupe compose exec SERVICE ps"`,
	"unpause": `use "troupe compose start [SERVICE...]"`,
	"version": `use "troupe version"`,
	"volumes": `use "troupe -n PROJECT volume ls"`,
	"wait":    `use "troupe -n PROJECT wait --for=condition=Complete job/SERVICE"`,
	"watch":   `use "troupe compose up --build" after each change`,
}

// CheckSupported fails if parent is "troupe compose", and name is a command that only Docker has.
func CheckSupported(parent *cobra.Command, name string) error {
	if advice, found := replacements[name]; found && parent.CommandPath() == commandPath {
		return fmt.Errorf(`"%s %s" is not supported: %s`, commandPath, name, advice)
	}
	return nil
}
