// note prints each file that is named on its command line, or creates it, and then waits for SIGTERM.
// Linked with musl, it makes an image that is small enough to be part of each recording.
#include <fcntl.h>
#include <signal.h>
#include <unistd.h>

static void stop(int signal) { _exit(0); }

int main(int argc, char **argv) {
	signal(SIGTERM, stop);
	for (int i = 1; i < argc; i++) {
		char text[64];
		int file = open(argv[i], O_RDWR | O_CREAT | O_SYNC, 0644);
		int size = read(file, text, sizeof text);
		if (size > 0) {
			write(1, text, size);
		} else if (write(file, "old data\n", 9) == 9) {
			write(1, "created\n", 8);
		}
	}
	pause();
}
