package upgrade

import (
	"context"
	"fmt"
	"strings"

	"github.com/troupe-sh/troupe/deploy/signature"
	"github.com/troupe-sh/troupe/messages"
)

const (
	maxSignature   = 16 << 10
	maxListedNodes = 5
)

// checkSignature fails before anything changes if a node would refuse the release, and warns about
// the nodes that accept any. The nodes do not rely on it.
func (u *upgrader) checkSignature(ctx context.Context, p plan, r *release) error {
	var withoutKey []string
	for _, s := range p {
		switch keys := s.installation.GetReleaseKeys(); {
		case s.action == upToDate || s.action == blocked:
		case keys == nil:
			withoutKey = append(withoutKey, s.name)
		default:
			if err := r.verify(ctx, keys); err != nil {
				return fmt.Errorf("node %s requires a signed release: %w; no node was changed", s.name, err)
			}
		}
	}
	if more := len(withoutKey) - maxListedNodes; more > 0 {
		withoutKey = append(withoutKey[:maxListedNodes], fmt.Sprintf("and %d more", more))
	}
	if len(withoutKey) > 0 {
		fmt.Fprintf(u.progress, "Warning: nodes without --release-key do not verify the release's signature: %s\n", strings.Join(withoutKey, ", "))
	}
	return nil
}

// verify checks the release against a node's keys. Only now does it read the signature, because web servers
// report a missing file in many ways, and none of them may stop a cluster without keys.
func (r *release) verify(ctx context.Context, trusted *messages.ReleaseKeys) error {
	if problem := trusted.GetProblem(); problem != "" {
		return fmt.Errorf("correct its --release-key: %s", problem)
	}
	keys, err := signature.ParseKeys(trusted.GetKeys())
	if err != nil {
		return err
	}
	if r.signed.Signature == nil {
		if r.signed.Signature, err = r.read(ctx, signature.File, maxSignature); err != nil {
			return fmt.Errorf("%w; use a release that was built with SIGNING_KEY", err)
		}
	}
	return keys.Verify(r.signed.Checksums, r.signed.Signature)
}
