"""Records what real clients are told while real nodes fail, and checks it against Sinew's promises."""
