/* Linked into the static glibc binary by packaging/release.
 *
 * Even a static glibc loads the modules that /etc/nsswitch.conf lists (myhostname, resolve, mdns, systemd). They are built
 * for the host's shared glibc and can crash a static program. This restricts lookups to the two built-in sources. */
#include <nss.h>

__attribute__((constructor)) static void use_built_in_sources(void) {
    __nss_configure_lookup("hosts", "files dns");
    __nss_configure_lookup("passwd", "files");
}
