package join

import "github.com/troupe-sh/troupe/cluster/pki"

// ValidToken reports whether text is a join token that has neither expired nor been used. It
// does not consume the token. It reads only the local replica, so an unauthenticated client
// causes no Raft traffic.
func (s *Server) ValidToken(text string) bool {
	presented, err := pki.ParseToken(text)
	if err != nil {
		return false
	}
	stored, err := s.findToken(presented.ID)
	if err != nil || stored == nil {
		return false
	}
	secretMatches := presented.Proves(stored.id, stored.role, stored.proof)
	return secretMatches && s.config.Now().Before(stored.expires)
}
