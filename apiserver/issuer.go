package apiserver

import (
	"k8s.io/apiserver/pkg/authentication/authenticator"
	"k8s.io/kubernetes/pkg/routes"
)

// audiences returns the token audiences of this API server.
func (s *Server) audiences() authenticator.Audiences {
	if s.config.Tokens == nil {
		return nil
	}
	return s.config.Tokens.Audiences()
}

// installIssuer serves the OpenID Connect discovery document and keys for service account tokens.
func (s *Server) installIssuer() error {
	if s.config.Tokens == nil {
		return nil
	}
	metadata, err := s.config.Tokens.Metadata()
	if err == nil {
		routes.NewOpenIDMetadataServer(metadata).Install(s.container)
	}
	return err
}
