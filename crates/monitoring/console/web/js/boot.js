// Applies the saved theme before the first paint, to avoid a flash of the other one.
(() => {
  try {
    const theme = localStorage.getItem('sinew-theme');
    if (theme === 'light' || theme === 'dark') document.documentElement.dataset.theme = theme;
  } catch {
    // Storage is disabled: use the system theme.
  }
})();
