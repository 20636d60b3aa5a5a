// The build: one script, one style sheet, two fonts and an icon, named by what is in them. Nothing is
// inlined, so that the content security policy needs no exception.
import { defineConfig } from "vite";

export default defineConfig({
  base: "/",
  build: {
    target: "es2022",
    assetsInlineLimit: 0,
    modulePreload: { polyfill: false },
    cssCodeSplit: false,
    reportCompressedSize: false,
    sourcemap: false,
    rolldownOptions: {
      output: {
        entryFileNames: "assets/[name]-[hash].js",
        chunkFileNames: "assets/[name]-[hash].js",
        assetFileNames: "assets/[name]-[hash][extname]",
      },
    },
  },
  server: { proxy: { "/api": "http://127.0.0.1:4380", "/metrics": "http://127.0.0.1:4380", "/openapi.json": "http://127.0.0.1:4380" } },
});
