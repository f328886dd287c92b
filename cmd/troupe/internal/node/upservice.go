//go:build linux

package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/troupe-sh/troupe/internal/advice"
	"github.com/troupe-sh/troupe/internal/agentdirs"
)

// This file decides whether "troupe up" starts the systemd service or an agent outside systemd.

// upRequest is what that decision needs to know about the command.
type upRequest struct {
	given           flagValues
	detach, restart bool
	join, socket    bool // a join token or a socket is specified
	otherNetwork    bool // the command runs in another network namespace than systemd
	defaultInUse    bool // the default data directory holds a cluster
}

// inOtherNetwork reports whether this process is not known to share the network namespace of process 1.
func inOtherNetwork() bool {
	own, ownErr := os.Readlink("/proc/self/ns/net")
	host, hostErr := os.Readlink("/proc/1/ns/net")
	return ownErr != nil || hostErr != nil || own != host
}

// refusal returns why the request starts an agent outside systemd, or "" if it is meant for the service.
func (s service) refusal(r upRequest, defaults agentdirs.Dirs) string {
	switch {
	case !s.installed:
		return "the service is not installed"
	case !r.detach:
		return "--detach is not set"
	case !r.restart:
		return "--restart is false"
	case r.socket:
		return "--socket or TROUPE_SOCKET is set"
	case r.given["config"] != "":
		return "--config is set"
	case r.given["run-dir"] != "":
		return "--run-dir is set"
	case r.given["data-dir"] != "":
		return s.dataDirRefusal(r)
	}
	joinsByToken := r.join && r.given["cluster"] == ""
	// Outside systemd, the agent would create an empty cluster in place of the service's.
	onlyCluster := s.hasCluster && s.dirs.Data != defaults.Data && !r.defaultInUse
	if len(r.given) == 0 || s.fromScript || joinsByToken || onlyCluster {
		return ""
	}
	return "the service of a deb or rpm package takes these settings only from " + serviceConfig
}

// dataDirRefusal is refusal for a request with --data-dir, which must not take the service away from its cluster.
func (s service) dataDirRefusal(r upRequest) string {
	switch {
	case r.otherNetwork:
		return "this is another network namespace"
	case s.configErr != nil:
		return "the service has no valid configuration"
	case s.hasCluster && !agentdirs.Same(r.given["data-dir"], s.dirs.Data):
		return "the service's data directory holds a cluster"
	}
	return ""
}

// nextBoot describes what starts at the next boot, for the user of an agent outside systemd that has the directories d.
func (s service) nextBoot(d agentdirs.Dirs) string {
	switch {
	case !s.enabled:
		return "the next boot starts no agent, because the service troupe is disabled"
	case s.configErr != nil:
		return fmt.Sprintf("the next boot starts no agent until \"troupe config check %s\" succeeds", serviceConfig)
	case s.dirs.Data == d.Data:
		return fmt.Sprintf("the next boot starts this cluster with the settings in %s instead of this agent's flags", serviceConfig)
	case s.hasCluster:
		return fmt.Sprintf("the next boot starts the cluster in %s, not the one in %s", s.dirs.Data, d.Data)
	}
	text := fmt.Sprintf("the next boot starts an empty cluster in %s, not the one in %s", s.dirs.Data, d.Data)
	if s.dirs.Run == d.Run { // otherwise it is a second agent
		text += fmt.Sprintf(". To hand it to the service, stop it, and run \"troupe up --detach --data-dir %s\" with its other settings", advice.Quote(d.Data))
	}
	return text
}

// warnOfNextBoot warns that the agent is not the installed service. reason may be empty.
func (u *upCommand) warnOfNextBoot(reason string) {
	if !u.service.installed {
		return
	}
	if reason != "" {
		reason = ", because " + reason
	}
	fmt.Fprintf(u.ErrOut, "Warning: this agent runs outside systemd%s; %s\n", reason, u.service.nextBoot(u.dirs))
}

// configureService stores the given flags in the service's configuration file, and starts it. If the
// agent does not come up, the service is stopped and the file restored, so that the command can
// be corrected and repeated.
func (u *upCommand) configureService(ctx context.Context, given flagValues) error {
	if err := u.dirs.Own(); err != nil { // rejects unrelated files before the configuration names their directory
		return err
	}
	service := &agentProcess{flags: flagValues{"config": serviceConfig}, workDir: "/"}
	next, err := service.mergeFlags(given)
	if err != nil {
		return err
	}
	stored, storedErr := service.flags.config(service.workDir)
	wanted, wantedErr := next.config(service.workDir)
	if err := cmp.Or(storedErr, wantedErr); err != nil {
		return err
	}
	restore, err := storeServiceFlags(stored.Changes(wanted))
	if err != nil {
		return err
	}
	if u.dirs.Data != u.service.dirs.Data {
		fmt.Fprintf(u.ErrOut, "setting dataDir to %s in %s\n", wanted["dataDir"], serviceConfig)
	}
	if !u.service.enabled {
		fmt.Fprintf(u.ErrOut, "Warning: %s: run \"systemctl enable troupe\"\n", u.service.nextBoot(u.dirs))
	}
	err = u.startService(ctx, "start", u.join)
	nothingToUndo := u.join == "" && restore == nil
	if err == nil || u.agentHasStarted() || nothingToUndo {
		return err
	}
	u.progress.waitFor("the service to stop")
	_, _, stopErr := systemctl(context.WithoutCancel(ctx), "stop", serviceName)
	if restore != nil {
		stopErr = errors.Join(stopErr, restore())
		err = fmt.Errorf("%w\nthe service is stopped, and %s has its previous settings again", err, serviceConfig)
	}
	return errors.Join(err, stopErr)
}
