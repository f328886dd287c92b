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
)

// installOfferPath and installOffer mirror cluster/installer, which the CLI does not import.
const installOfferPath = "/troupe/install-offer"

// offerTimeout keeps a slow server from withholding a token that it has already created.
const offerTimeout = 10 * time.Second

// installOffer tells a new host where to download the server's programs.
type installOffer struct {
	URL    string `json:"url"`
	Pin    string `json:"pin"`
	Header string `json:"header"`
	Arch   string `json:"arch"`
}

// shellSafe matches text that needs no quoting inside the install command.
var shellSafe = regexp.MustCompile(`^[\w/:.+=-]+$`)

func fetchInstallOffer(ctx context.Context, a *connection.Agent) (offer installOffer, err error) {
	config, err := a.ToRESTConfig()
	if err != nil {
		return offer, err
	}
	client, err := discovery.NewDiscoveryClientForConfig(config)
	if err != nil {
		return offer, err
	}
	body, err := client.RESTClient().Get().AbsPath(installOfferPath).Timeout(offerTimeout).DoRaw(ctx)
	switch {
	case apierrors.IsNotFound(err):
		return offer, errors.New("the server's version does not offer its programs")
	case apierrors.IsConflict(err):
		return offer, errors.New(strings.TrimSpace(string(body)))
	case err != nil:
		return offer, err
	}
	if err := json.Unmarshal(body, &offer); err != nil || !shellSafe.MatchString(offer.URL+offer.Pin+offer.Header+offer.Arch) {
		return offer, errors.New("the server's response is malformed")
	}
	return offer, nil
}

// printJoinHelp shows how to use a token.
func printJoinHelp(ctx context.Context, a *connection.Agent, w io.Writer, token string) {
	if offer, err := fetchInstallOffer(ctx, a); err != nil {
		fmt.Fprintf(w, "There is no install command for a fresh host: %v.\n\n", err)
	} else {
		fmt.Fprintf(w, "To install Troupe on a fresh Debian or Ubuntu host (%s) and join it, run there:\n\n", offer.Arch)
		fmt.Fprintf(w, "  curl -sSk --pinnedpubkey %s -H '%s: %s' %s | sh\n\n", offer.Pin, offer.Header, token, offer.URL)
	}
	fmt.Fprintln(w, `On a host that has Troupe, run "troupe up --detach --join TOKEN" with this token:`)
}
