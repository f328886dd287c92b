// Command flannel-delegate takes the place of Flannel's CNI plugin in tests. It configures the
// reference plugins bridge and host-local with the subnets that flanneld has written.
package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

const subnetFile = "/run/flannel/subnet.env"

type object = map[string]any

func main() {
	var exit *exec.ExitError
	switch err := run(os.Getenv("CNI_COMMAND")); {
	case errors.As(err, &exit): // bridge has printed its error
		os.Exit(exit.ExitCode())
	case err != nil:
		const tryAgainLater = 11 // an error code of the CNI specification
		_ = json.NewEncoder(os.Stdout).Encode(object{"code": tryAgainLater, "msg": err.Error()})
		os.Exit(1)
	}
}

func run(command string) error {
	var config object
	if err := json.NewDecoder(os.Stdin).Decode(&config); err != nil {
		return fmt.Errorf("read the network configuration: %w", err)
	}
	if command != "VERSION" {
		subnets, err := os.ReadFile(subnetFile)
		if command == "DEL" && errors.Is(err, fs.ErrNotExist) {
			return nil // no ADD has succeeded
		}
		if err != nil {
			return err
		}
		if err := configureBridge(config, string(subnets)); err != nil {
			return fmt.Errorf("%s: %w", subnetFile, err)
		}
	}
	input, err := json.Marshal(config)
	if err != nil {
		return err
	}
	bridge := exec.Command(filepath.Join(filepath.Dir(os.Args[0]), "bridge"))
	bridge.Stdin, bridge.Stdout, bridge.Stderr = bytes.NewReader(input), os.Stdout, os.Stderr
	return bridge.Run()
}

// configureBridge turns config into a configuration of the plugin bridge.
func configureBridge(config object, subnets string) error {
	env := map[string]string{}
	for line := range strings.FieldsSeq(subnets) {
		name, value, _ := strings.Cut(line, "=")
		env[name] = value
	}
	var ranges [][]object
	var routes []object
	for _, prefix := range []string{"FLANNEL_", "FLANNEL_IPV6_"} {
		if env[prefix+"SUBNET"] == "" {
			continue
		}
		subnet, err := netip.ParsePrefix(env[prefix+"SUBNET"]) // with the gateway's address
		if err != nil {
			return err
		}
		ranges = append(ranges, []object{{"subnet": subnet.Masked()}})
		routes = append(routes, object{"dst": env[prefix+"NETWORK"]})
	}
	delegate, _ := config["delegate"].(object)
	delete(config, "delegate")
	maps.Copy(config, object{
		"type": "bridge", "isGateway": true, "mtu": json.Number(env["FLANNEL_MTU"]), "ipMasq": env["FLANNEL_IPMASQ"] != "true",
		"ipam": object{"type": "host-local", "ranges": ranges, "routes": routes},
	})
	maps.Copy(config, delegate)
	return nil
}
