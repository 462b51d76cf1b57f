package idemd

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"strings"
	"testing"

	h "idemd.example/idemd/internal/harness"
)

func TestKeyFileAsAnEditorSavesIt(t *testing.T) {
	path := filepath.Join(t.TempDir(), "keys")
	for _, saved := range h.Vector[[]struct{ Name, Error, Bytes string }]("encryption", "saved_key_files") {
		t.Run(saved.Name, func(t *testing.T) {
			h.Must(0, os.WriteFile(path, h.Must(hex.DecodeString(saved.Bytes)), 0o600))
			ring, err := ReadKeyFile(path)
			if saved.Error == "" {
				if err != nil {
					t.Fatal(err)
				}
				h.Equal(t, string(ring.FingerprintSecret()), strings.Repeat("\xab", secretBytes))
				return
			}
			is(t, err, ErrInvalid)
			if text := err.Error(); !strings.Contains(text, path) || !strings.Contains(text, saved.Error) || strings.Contains(text, "abab") {
				t.Errorf("expected the path and %q, and no secret: %s", saved.Error, text)
			}
		})
	}
}
