package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"

	"k8s.io/klog/v2"

	"github.com/troupe-sh/troupe/agent/config"
	"github.com/troupe-sh/troupe/agent/manifestcheck"
	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// checkManifests is the process that "troupe check" starts. args are flags of the agent.
func checkManifests(args []string) (code int) {
	if err := runCheck(args); err != nil {
		fmt.Fprintln(os.Stderr, "trouped:", err)
		return 1
	}
	return 0
}

func runCheck(args []string) error {
	// The result must not depend on this host's name, networks or data directory.
	s, err := parseWith(args, func(agentdirs.Dirs, string) agentdirs.Settings {
		return agentdirs.Settings{Node: checkreport.Command, PodCIDR: config.Default().PodCIDR, ServiceCIDR: config.Default().ServiceCIDR}
	})
	if err != nil {
		return err
	}
	var request checkreport.Request
	if err := json.NewDecoder(os.Stdin).Decode(&request); err != nil {
		return fmt.Errorf(`read the request of "troupe check": %w`, err)
	}
	log := slog.New(slog.DiscardHandler) // failures are in the report or in the error
	klog.SetSlogLogger(log)
	report, err := manifestcheck.Run(context.Background(), s, log, request)
	if err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(report)
}
