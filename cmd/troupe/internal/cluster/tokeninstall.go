package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/discovery"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/connection"
	"github.com/troupe-sh/troupe/internal/advice"
)

// These paths and installOffer mirror cluster/installer, which the CLI does not import.
const (
	installOfferPath = "/troupe/install-offer"
	joinFlagsPath    = "/troupe/join-flags"
)

// offerTimeout keeps a slow server from withholding a token that it has already created.
const offerTimeout = 10 * time.Second

// installOffer tells a new host where to download the server's programs.
type installOffer struct {
	URL    string `json:"url"`
	Pin    string `json:"pin"`    // the hash of the server's public key, for curl's --pinnedpubkey
	Header string `json:"header"` // the HTTP header that carries the join token
	Arch   string `json:"arch"`
}

// shellSafe matches text that needs no quoting inside the install command.
var shellSafe = regexp.MustCompile(`^[\w/:.+=-]+$`)

func getRaw(ctx context.Context, a *connection.Agent, path string) ([]byte, error) {
	config, err := a.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	client, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return nil, err
	}
	return client.RESTClient().Get().AbsPath(path).Timeout(offerTimeout).DoRaw(ctx)
}

func fetchInstallOffer(ctx context.Context, a *connection.Agent) (offer installOffer, err error) {
	body, err := getRaw(ctx, a, installOfferPath)
	switch {
	case apierrors.IsNotFound(err):
		return offer, errors.New("the server's version does not offer its programs")
	case apierrors.IsConflict(err): // the body explains why there is no offer
		return offer, errors.New(strings.TrimSpace(string(body)))
	case err != nil:
		return offer, err
	}
	if err := json.Unmarshal(body, &offer); err != nil || !shellSafe.MatchString(offer.URL+offer.Pin+offer.Header+offer.Arch) {
		return offer, errors.New("the server's response is malformed")
	}
	return offer, nil
}

// fetchJoinFlags returns the server's Consul flags, quoted for a shell, or "" if it has none.
func fetchJoinFlags(ctx context.Context, a *connection.Agent) (string, error) {
	body, err := getRaw(ctx, a, joinFlagsPath)
	if apierrors.IsNotFound(err) { // an earlier release
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var args []string
	if err := json.Unmarshal(body, &args); err != nil {
		return "", err
	}
	for i, arg := range args {
		args[i] = advice.Quote(arg)
	}
	return strings.Join(args, " "), nil
}

const consulNote = `This server uses Consul. The new host needs any files that the --consul flags name, and any CONSUL_* variables
that this server's agent has. With a deb or rpm package, set the keys in /etc/troupe/agent.yaml and pass only --join.`

// printJoinHelp shows how to use a token.
func printJoinHelp(ctx context.Context, a *connection.Agent, w io.Writer, token string) {
	shell, up := "sh", "troupe up --detach"
	if flags, err := fetchJoinFlags(ctx, a); err != nil {
		fmt.Fprintf(w, "Warning: cannot read the server's Consul flags: %v; if it uses Consul, add them to the commands below\n\n", err)
	} else if flags != "" {
		shell += " -s -- " + flags
		up += " " + flags
		fmt.Fprintf(w, "%s\n\n", consulNote)
	}
	if offer, err := fetchInstallOffer(ctx, a); err != nil {
		fmt.Fprintf(w, "There is no install command for a fresh host: %v.\n\n", err)
	} else {
		fmt.Fprintf(w, "To install Troupe on a fresh Debian or Ubuntu host (%s) and join it, run there:\n\n", offer.Arch)
		fmt.Fprintf(w, "  curl -sSk --pinnedpubkey %s -H '%s: %s' %s | %s\n\n", offer.Pin, offer.Header, token, offer.URL, shell)
	}
	fmt.Fprintf(w, "On a host that has Troupe, run \"%s --join TOKEN\" with this token:\n", up)
}
